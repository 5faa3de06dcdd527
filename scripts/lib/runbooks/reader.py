"""Follows a page as an operator would: runs its commands in order, and compares what they print."""

import re
import time
from collections.abc import Callable
from pathlib import Path

from .page import Failure, Outcome, paste, read_commands, read_examples
from .shape import excerpt

Shell = Callable[[str], Outcome]

# These change nothing, so they are repeated until the cluster has reached the state that the page shows.
READ_ONLY = re.compile(r"^(curl|tidemark (status|doctor|history|\w+ (list|show|diff)))\b|--list|--dry-run")
# An operator copies these ids from earlier output, so the page's are replaced by the latest real ones.
COPIED = [
    r"(?<=approval sign )[0-9a-f]{32}",
    r"\bshadow-[-\d]{17}",
    r"(?<=request approve )\S+",
    r"(?<=--key )\S+",
    r"(?<=--repeat )\d+|(?<=undecided items: )\d+",
    r"\b(?:promotion|restore)-\d+",
    r"\bdropped\.e\d+\.\w+",
]
MATCH_WAIT_S = 60


class Reader:
    def __init__(self, page: Path, writes: bool = False) -> None:
        self.page, self.writes = page, writes
        self.pending = dict(enumerate(read_commands(page)))
        self.printed = ""
        self.examples = read_examples(page)

    def follow(self, shell: Shell, heading: str, through: str | None = None) -> None:
        """Runs a section's remaining commands. Stops after the first that contains `through`."""
        section = [(index, one) for index, one in self.pending.items() if one.heading == heading]
        if not any((through or "") in command.text for _, command in section):
            raise Failure(
                f"{self.page.name}: '{heading}' lacks a command that its scene runs: {through or 'any'}"
            )
        for index, command in section:
            self.run(shell, index)
            if through and through in command.text:
                return

    def skip(self, text: str) -> None:
        """Excuses the one command or `sh` block that contains this text."""
        before = len(self.pending) + len(self.examples)
        self.pending = {index: one for index, one in self.pending.items() if text not in one.text}
        self.examples = [one for one in self.examples if text not in one]
        if len(self.pending) + len(self.examples) != before - 1:
            raise Failure(f"{self.page.name}: '{text}' is in NOT_RUN, but does not name exactly one command")

    def finish(self) -> None:
        if left := [one.text for one in self.pending.values()] + self.examples:
            raise Failure("\n".join(["no scene runs these commands, and NOT_RUN does not list them:", *left]))

    def run(self, shell: Shell, index: int) -> None:
        command = self.pending.pop(index)
        text, shown = command.text, command.shown
        for pattern in COPIED:
            if ids := re.findall(pattern, self.printed):
                text = re.sub(pattern, ids[-1], text)
        deadline = time.monotonic() + (MATCH_WAIT_S if READ_ONLY.search(text) and shown.output else 0)
        while True:
            real = shell(text)
            shortened = excerpt(shown.output, real.output) if real.exit_code == shown.exit_code else None
            if shortened is not None or time.monotonic() >= deadline:
                break
            time.sleep(0.5)
        self.printed += real.output
        place = f"{self.page.name}:{command.line}"
        if self.writes:
            paste(self.page, index, text, real if shortened is None else Outcome(shortened, real.exit_code))
            if shortened is None:
                print(f"{place}: pasted the whole output, which has a new shape or exit code")
        elif shortened is None:
            raise Failure(f"{place}: $ {text}\n--- the page shows\n{shown}--- the command printed\n{real}")
