"""Checks that the manual's limits, defaults and durations agree with each other, and with the code.

A page *includes* a quantity by making it the whole text of a link. The linked section must state it too.

The files in `figures/` tie a quantity to the code. Each row has the section that is its home, the quantity,
the source files, and an expression of their constants. With `once` in a fifth column, other pages may only
include that quantity.
"""

import ast
import operator
import re
import sys
from collections.abc import Callable, Iterator
from fractions import Fraction
from pathlib import Path

SECOND, MINUTE, HOUR, DAY = 1000, 60_000, 3_600_000, 86_400_000
# Durations are in milliseconds, and sizes in bytes.
UNITS = {
    **dict.fromkeys(("ms", "millisecond"), 1),
    **dict.fromkeys(("s", "sec", "second"), SECOND),
    **dict.fromkeys(("min", "minute"), MINUTE),
    **dict.fromkeys(("h", "hour"), HOUR),
    "day": DAY,
    "week": 7 * DAY,
    "year": 365 * DAY,
    "kib": 2**10,
    "mib": 2**20,
    "gib": 2**30,
    "million": 10**6,
}
SMALL = "zero one two three four five six seven eight nine ten eleven twelve"
WORDS = {word: value for value, word in enumerate(SMALL.split())}
WORDS |= {"a": 1, "an": 1, "fifteen": 15, "twenty": 20, "thirty": 30, "sixty": 60}
NUMBER = rf"\d+(?:,\d{{3}})*(?:\.\d+)?|{'|'.join(WORDS)}"
QUANTITY = re.compile(rf"(?P<number>{NUMBER})(?:[ -](?P<unit>\S+).*)?", re.I)
MEASURED = rf"(?:{NUMBER})[ -](?:(?:{'|'.join(UNITS)}|byte|character)s?|%)|\d+(?:,\d{{3}})*"
INCLUDED = re.compile(rf"\[(?P<quantity>{MEASURED})\]\((?P<target>[^):]+)\)", re.I)
CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.M | re.S)
OPERATORS: dict[type[ast.operator], Callable[[int, int], int]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.floordiv,
    ast.LShift: operator.lshift,
}


class FigureError(Exception):
    """A quantity is wrong, or cannot be checked."""


def unit_size(name: str) -> int:
    """Any other word, such as `accounts`, is a plain count."""
    name = name.lower()
    return UNITS.get(name) or UNITS.get(name.removesuffix("s"), 1)


def read_quantity(text: str) -> Fraction:
    parts = QUANTITY.fullmatch(text)
    if not parts:
        raise FigureError(f"`{text}` is not a quantity")
    number = parts["number"].lower()
    return Fraction(WORDS.get(number, number.replace(",", ""))) * unit_size(parts["unit"] or "")


def evaluate(expression: str, source: str) -> int:
    """Evaluates Rust's constant arithmetic. Durations become milliseconds."""

    def value(node: ast.expr) -> int:
        match node:
            case ast.Constant(value=int(number)):
                return number
            case ast.BinOp(left=left, op=op, right=right) if type(op) in OPERATORS:
                return OPERATORS[type(op)](value(left), value(right))
            case ast.Call(func=ast.Name(id=name), args=[argument]) if name.startswith("from_"):
                return value(argument) * unit_size(name.removeprefix("from_").replace("millis", "ms"))
            case ast.Name(id=name) if found := re.search(rf"\bconst {name}: [^=]+=([^;]+);", source):
                return evaluate(found[1], source)
        raise FigureError(f"cannot evaluate `{ast.unparse(node)}` from these files")

    plain = re.sub(r"\w+::| as \w+", "", " ".join(expression.split()))
    try:
        return value(ast.parse(plain, mode="eval").body)
    except SyntaxError:
        raise FigureError(f"cannot evaluate `{plain}`") from None


def read_constants(expression: str, source: str) -> int:
    """Evaluates a row's expression. A name's last part may give the unit, as in `LIFE_DAYS`."""

    def scale(name: re.Match[str]) -> str:
        is_duration = re.search(rf"\bconst {name[0]}: \w*Duration\b", source)
        stem = re.sub(r"_(MIN|MAX|DEFAULT)$", "", name[0])
        unit = stem.rpartition("_")[2]
        # `TRIES_A_DAY` is a count.
        is_rate = re.search(r"(^|_)(A|AN|PER)_[A-Z]+$", stem)
        return f"({name[0]} * {1 if is_duration or is_rate else unit_size(unit)})"

    return evaluate(re.sub(r"\b[A-Z][A-Z0-9_]*\b", scale, expression), source)


def read_prose(page: Path) -> str:
    try:
        return CODE_BLOCK.sub("", page.read_text("utf-8"))
    except OSError:
        raise FigureError(f"cannot read {page.name}") from None


def read_section(page: Path, anchor: str) -> str:
    """Returns the text from the anchor up to the next heading of its level, or the whole page."""
    text = read_prose(page)
    if not anchor:
        return text
    for section in re.finditer(r"^(#+) (.*)\n((?:(?!#+ ).*\n)*)", text, re.M):
        slug = re.sub(r"[^\w-]", "", section[2].lower().replace(" ", "-"))
        if slug == anchor or f'<a id="{anchor}">' in section[0]:
            rest = text[section.start(3) :]
            return section[2] + "\n" + re.split(rf"(?m)^#{{1,{len(section[1])}}} ", rest)[0]
    raise FigureError(f"{page.name} has no section #{anchor}")


def states(text: str, quantity: str) -> bool:
    """Whether the text has the quantity itself, and not only an inclusion of it."""
    pattern = rf"(?<![\w.,]){re.escape(quantity)}(?![\w]|[.,]\d)"
    return re.search(pattern, INCLUDED.sub("", text), re.I) is not None


def require_home(folder: Path, target: str, quantity: str) -> None:
    path, _, anchor = target.partition("#")
    if not states(read_section(folder / path, anchor), quantity):
        raise FigureError(f"{target} does not state {quantity}")


def check_row(repository: Path, pages: list[Path], row: str) -> None:
    match row.split(" | "):
        case [home, quantity, files, expression, *marks] if marks in ([], ["once"]):
            require_home(repository / "docs", home, quantity)
        case _:
            raise FigureError("expected: SECTION | QUANTITY | FILES | EXPRESSION [| once]")
    source = "".join(read_prose(repository / name) for name in files.split())
    stated, coded = read_quantity(quantity), read_constants(expression, source)
    if stated != coded:
        raise FigureError(f"the page has {quantity} ({stated}), but the code has {coded}")
    if marks:
        own = repository / "docs" / home.partition("#")[0]
        if others := [page.name for page in pages if page != own and states(read_prose(page), quantity)]:
            raise FigureError(f"{quantity} is stated again in {', '.join(others)}; link it to {home}")


def problems(repository: Path, tables: Path) -> Iterator[str]:
    docs = repository / "docs"
    generated = (docs / "api", docs / "operate/cli.md")
    pages = [repository / "README.md", *docs.glob("*.md"), *docs.glob("*/*.md")]
    pages = sorted(page for page in pages if page not in generated and page.parent not in generated)
    for page in pages:
        for link in INCLUDED.finditer(read_prose(page)):
            target = page.name + link["target"] if link["target"].startswith("#") else link["target"]
            try:
                require_home(page.parent, target, link["quantity"])
            except FigureError as error:
                yield f"{page.relative_to(repository)}: {error}"
    for table in sorted(tables.glob("*.txt")):
        for number, row in enumerate(table.read_text("utf-8").splitlines(), 1):
            try:
                if row and not row.startswith("#"):
                    check_row(repository, pages, row.strip())
            except FigureError as error:
                yield f"{table.name}:{number}: {error}"


if __name__ == "__main__":
    sys.exit("\n".join(problems(Path.cwd(), Path(__file__).with_suffix(""))) or None)
