"""Finds the commands of a runbook, and pastes their output into it.

In a `console` block, a command starts with `$ `, and continues after a backslash. Its output follows, with
stdout and stderr as a terminal shows them. A line with only `…` stands for any number of lines. The last line
is `[exit code N]`, unless N is 0.

A `sh` block that is directly followed by a `text` block is a command and its output too. Other tests read
those commands, and expect no prompt. Any other `sh` block is not run. If it calls tidemark, `NOT_RUN` in
`__main__.py` must give the reason.
"""

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

BLOCK = re.compile(r"^(?P<indent> *)```(?P<language>\w*)\n(?P<body>.*?)^ *```\n", re.M | re.S)
PROMPTED = re.compile(r"^ *\$ (?P<command>(?:.*\\\n)*.*)\n(?P<output>(?:(?! *\$ ).*\n)*)", re.M)
PAIRED = re.compile(r" *(?P<command>[^`]*)\n *```\n *```text\n(?P<output>(?:(?! *```).*\n)*)")
EXIT_CODE = re.compile(r"^\[exit code (\d+)\]\n\Z", re.M)


class Failure(Exception):
    """A page differs from the product, or its situation could not be staged."""


@dataclass(frozen=True)
class Outcome:
    output: str
    exit_code: int

    def __str__(self) -> str:
        return self.output + (f"[exit code {self.exit_code}]\n" if self.exit_code else "")


@dataclass(frozen=True)
class Command:
    source: re.Match[str]
    indent: str

    @property
    def text(self) -> str:
        return self.source["command"]

    @property
    def line(self) -> int:
        return self.source.string.count("\n", 0, self.source.start()) + 1

    @property
    def heading(self) -> str:
        return str(
            re.findall(r"^#+ (.*)", BLOCK.sub("", self.source.string[: self.source.start()]), re.M)[-1]
        )

    @property
    def shown(self) -> Outcome:
        output = re.sub(f"(?m)^{self.indent}", "", self.source["output"])
        code = EXIT_CODE.search(output)
        return Outcome(output[: code.start()], int(code[1])) if code else Outcome(output, 0)


def read_commands(page: Path) -> list[Command]:
    text = page.read_text(encoding="utf-8")
    commands = []
    for block in BLOCK.finditer(text):
        if block["language"] == "console":
            if not block["body"].lstrip().startswith("$ "):
                raise Failure(f"{page.name}: a console block does not start with a command:\n{block[0]}")
            commands += [
                Command(one, block["indent"]) for one in PROMPTED.finditer(text, *block.span("body"))
            ]
        elif block["language"] == "sh" and (pair := PAIRED.match(text, block.start("body"))):
            commands.append(Command(pair, block["indent"]))
    return commands


def read_examples(page: Path) -> list[str]:
    """Returns the `sh` blocks that call tidemark, and show no output."""
    text = page.read_text(encoding="utf-8")
    blocks = (block for block in BLOCK.finditer(text) if block["language"] == "sh")
    bodies = (block["body"] for block in blocks if not PAIRED.match(text, block.start("body")))
    return [body for body in bodies if re.search(r"(?m)^ *tidemark ", body)]


def paste(page: Path, index: int, command_text: str, outcome: Outcome) -> None:
    """Replaces the page's command of that index, and its output."""
    command = read_commands(page)[index]
    text = command.source.string
    for group, new in ("output", textwrap.indent(str(outcome), command.indent)), ("command", command_text):
        text = text[: command.source.start(group)] + new + text[command.source.end(group) :]
    page.write_text(text, encoding="utf-8")
