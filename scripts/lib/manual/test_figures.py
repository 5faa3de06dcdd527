"""Plants wrong quantities in a small manual, to show that the check of figures can fail."""

import unittest
from pathlib import Path
from tempfile import TemporaryDirectory

from .figures import problems

GUIDE, RULES = Path("docs", "guide.md"), Path("docs", "rules.md")
HOME = """# Rules

## Codes

Codes pause for 37 s. There are 1,000 tries a day, in 2 MiB.

## Other

Wait five minutes, or [two hours](#codes-and-more).

## Codes and more

Two hours.
"""
SOURCE = """
const STEP_S: u64 = 30;
const SKEW: Duration = Duration::from_millis(7 * THOUSAND as u64);
const THOUSAND: u32 = 1_000;
const TRIES_A_DAY: u32 = THOUSAND;
const SIZE: usize = 2 << 20;
"""
PAUSE = "rules.md#codes | 37 s | code.rs | STEP_S + SKEW"


class PlantedFigures(unittest.TestCase):
    def problems(self, guide: str = "", rows: str = "", source: str = SOURCE) -> list[str]:
        root = Path(self.enterContext(TemporaryDirectory()))
        (root / "docs").mkdir()
        files = {"README.md": "", str(GUIDE): guide, str(RULES): HOME, "code.rs": source, "rows.txt": rows}
        for name, text in files.items():
            (root / name).write_text(text, "utf-8")
        return list(problems(root, root))

    def test_quantities_that_agree_pass(self) -> None:
        rows = f"""{PAUSE} | once
rules.md | 1,000 tries | code.rs | TRIES_A_DAY
rules.md | 2 MiB | code.rs | SIZE"""
        self.assertEqual(self.problems("[37 s](rules.md#codes), [five minutes](rules.md)", rows), [])

    def test_an_included_quantity_must_be_in_the_linked_section(self) -> None:
        for quantity, anchor in ("7 s", "codes"), ("37 s", "other"), ("two hours", "other"):
            with self.subTest(quantity):
                found = self.problems(f"[{quantity}](rules.md#{anchor})")
                self.assertEqual(found, [f"{GUIDE}: rules.md#{anchor} does not state {quantity}"])

    def test_a_changed_constant_is_reported(self) -> None:
        found = self.problems(rows=PAUSE, source=SOURCE.replace("= 30", "= 31"))
        self.assertEqual(found, ["rows.txt:1: the page has 37 s (37000), but the code has 38000"])

    def test_a_renamed_constant_is_reported(self) -> None:
        found = self.problems(rows=PAUSE, source=SOURCE.replace("SKEW", "DRIFT"))
        self.assertEqual(found, ["rows.txt:1: cannot evaluate `SKEW` from these files"])

    def test_a_repeated_quantity_is_reported(self) -> None:
        found = self.problems("Wait 37 s.", f"{PAUSE} | once")
        self.assertEqual(found, ["rows.txt:1: 37 s is stated again in guide.md; link it to rules.md#codes"])
