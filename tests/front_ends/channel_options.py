"""Compares the guide's table of channel options with the code of the four examples."""

import re
from collections import Counter

NUMBER = r"(?P<number>\d[\d_]*)"
CORE_OPTION = rf'"(?P<name>grpc\.[\w.]+)"[,:] {NUMBER}'
# How each language writes an option, and the milliseconds in that number's unit.
PATTERNS = {
    "go": [
        (rf"(?P<name>\w+)(?::| =) {NUMBER} \* time\.{unit}", ms)
        for unit, ms in (("Millisecond", 1), ("Second", 1000), ("Minute", 60_000))
    ],
    "java": [
        (rf"(?P<name>\w+)\({NUMBER}, TimeUnit\.SECONDS\)", 1000),
        (rf'setProperty\("(?P<name>[\w.]+)", "{NUMBER}"\)', 1000),
        (rf"ChannelOption\.(?P<name>\w+), {NUMBER}", 1),
    ],
    "python": [(CORE_OPTION, 1), (rf"time\.(?P<name>sleep)\({NUMBER}\)", 1000)],
    "typescript": [(CORE_OPTION, 1), (rf"const (?P<name>\w+Ms) = {NUMBER}", 1)],
}


def options_in_code(language: str, code: str) -> Counter[tuple[str, int]]:
    return Counter(
        (found["name"], int(found["number"]) * ms)
        for pattern, ms in PATTERNS[language]
        for found in re.finditer(pattern, code)
    )


def table_rows(guide: str) -> list[dict[str, str]]:
    section = guide.split("### Channel options\n")[1].split("\n#")[0]
    header, _, *rows = (line.split("|")[1:-1] for line in section.splitlines() if line.startswith("|"))
    return [
        {key.strip().lower(): cell.strip() for key, cell in zip(header, row, strict=True)} for row in rows
    ]


def check_options(guide: str, examples: dict[str, str]) -> None:
    """`examples` has each language's plumbing, without comments."""
    rows = table_rows(guide)
    for language, code in examples.items():
        in_code, in_guide = options_in_code(language, code), Counter[tuple[str, int]]()
        for row in rows:
            names = re.findall(r"`(.+?)`", row[language])
            for name in names:
                # A helper that is only defined has no effect.
                uses = 2 if re.search(rf"\b(def|const|type) {re.escape(name)}\b", code) else 1
                assert code.count(name) >= uses, f"the {language} example does not use {name}"
            value = int(row["value"].removesuffix(" s")) * 1000
            listed = [(name, value) for name in names if name in dict(in_code.keys())]
            # Every language has every time limit.
            assert listed or not row["value"].endswith(" s"), f"{language} lacks: {row['option']}"
            in_guide.update(listed)
        assert in_code == in_guide, (
            f"only the {language} example has {sorted(in_code - in_guide)}; "
            f"only the guide has {sorted(in_guide - in_code)}"
        )
    print(f"ok: the guide and the {len(examples)} examples have the same {len(rows)} channel options")
