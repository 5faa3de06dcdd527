"""Finds and replaces the targets of a Markdown page's links."""

import re
from collections.abc import Callable

# Code comes first, so that a link inside it is consumed as code.
TOKEN = re.compile(
    r"^[ >]*(?P<fence>`{3,}|~{3,})[^`\n]*\n(?s:.*?)^[ >]*(?P=fence)"
    r"|(?P<ticks>`+).+?(?P=ticks)"
    r"|(?P<before>\]\(|^\[[^]^\n]+\]: +)(?P<target>[^)\s]+)",
    re.MULTILINE,
)


def link_targets(page: str) -> list[str]:
    return [token["target"] for token in TOKEN.finditer(page) if token["target"]]


def replace_targets(page: str, replace: Callable[[str], str]) -> str:
    def replace_token(token: re.Match[str]) -> str:
        return token["before"] + replace(token["target"]) if token["target"] else token[0]

    return TOKEN.sub(replace_token, page)


def code_block(text: str, language: str) -> str:
    """Wraps any text, with a fence that is longer than its own backticks."""
    fence = "`" * (3 + max(map(len, re.findall("`+", text)), default=0))
    return f"{fence}{language}\n{text.rstrip()}\n{fence}\n"
