"""A run's log, its violations and its counts."""

import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path

from .waiting import FAILURES


class Check(StrEnum):
    LOST_CHANGE = "lost-change"
    BRANCH_CHANGE = "branch-change"
    REMOVED_ACCESS = "removed-access"
    LOCKED_OUT = "locked-out"
    UNUSED = "unused"
    STATEMENT = "statement"
    AUDIT = "audit"
    GROWTH = "growth"
    SERVICE = "service"
    PROCEDURE = "procedure"


class Journal:
    def __init__(self, folder: Path) -> None:
        self.file = (folder / "journal.log").open("a", buffering=1)
        self.began = time.monotonic()
        self.date = ""
        self.event = "set-up"
        self.violations: list[tuple[Check, str]] = []
        self.expects_violations = False
        self.counts: Counter[str] = Counter()
        # Work of operators that an alert, `status` or `doctor` called for.
        self.interventions: Counter[str] = Counter()

    def debug(self, text: str) -> None:
        self.file.write(f"{time.strftime('%T', time.gmtime())} {self.date} {text}\n")

    def info(self, text: str) -> None:
        self.debug(text)
        print(f"{time.monotonic() - self.began:5.0f} s  {self.date}  {text}", flush=True)

    def require(self, holds: object, check: Check, violation: str) -> None:
        if not holds:
            self.violate(check, violation)

    def violate(self, check: Check, text: str) -> None:
        self.violations.append((check, f"{self.date}, {self.event}: {text}"))
        (self.debug if self.expects_violations else self.info)(
            f"VIOLATION of {check} in {self.event}: {text}"
        )

    @contextmanager
    def checking(self, check: Check) -> Iterator[None]:
        """Records a failure of the block as a violation, so that the run goes on."""
        try:
            yield
        except FAILURES as error:
            self.violate(check, str(error))
