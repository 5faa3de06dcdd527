"""Planted records, which show that the checks of a drill can fail."""

import unittest

from . import service
from .history import Operation

EAST, WEST = 1, 4
DRILL = ("east", "west", "east")


def call(node: int, sent: int, kind: str = "check-token", **result: object) -> Operation:
    return {"kind": kind, "node": node, "call": sent, "return": sent + 5, "outcome": "done"} | result


def confirmed(node: int, sent: int) -> Operation:
    return call(node, sent, active=True)


# The primary serves, then the branch, and then the primary again, while its codes are paused.
RESUMED = [
    confirmed(EAST, 0),
    confirmed(WEST, 100),
    confirmed(WEST, 200),
    call(EAST, 900, "login", outcome="refused", reason="CODES_PAUSED"),
]


class Turns(unittest.TestCase):
    def problem(self, *planted: Operation) -> str:
        return service.wrong_turns([*RESUMED, *planted], DRILL) or ""

    def test_centres_may_serve_one_after_another(self) -> None:
        self.assertEqual(self.problem(), "")

    def test_a_lost_branch_that_still_serves_is_found(self) -> None:
        for planted in (
            confirmed(WEST, 906),
            call(WEST + 2, 5000, active=True, local=True),
            call(WEST, 906, "remove-role", line="branch"),
            call(WEST, 906, "logout", outcome="rejected"),
        ):
            self.assertIn("both centres served at once", self.problem(planted), planted)

    def test_a_paused_primary_that_serves_is_found(self) -> None:
        self.assertIn("both centres served at once", self.problem(call(EAST, 150, "login")))

    def test_a_slow_response_or_a_refusal_is_no_overlap(self) -> None:
        slow = confirmed(WEST, 300) | {"return": 5000}
        self.assertEqual(self.problem(slow, call(WEST, 906, "login", outcome="refused")), "")

    def test_a_missing_or_unexpected_turn_is_found(self) -> None:
        for record, expected in ((RESUMED[:-1], DRILL), (RESUMED, DRILL[:-1]), ([], ("east",))):
            self.assertIn("the wrong centre served", service.wrong_turns(record, expected) or "")


class Measurements(unittest.TestCase):
    def test_neither_the_branch_nor_an_operator_ends_the_wait_for_the_main_line(self) -> None:
        record = [confirmed(WEST, 10), call(WEST, 20, "suspend", line="main")]
        self.assertIsNone(service.main_line_served(record, since=0))
        login = call(WEST, 30, "login", line="main")
        self.assertIs(service.main_line_served([*record, login], since=0), login)

    def test_a_silence_counts_also_at_the_end(self) -> None:
        self.assertEqual(service.longest_silence(RESUMED, 0, 1000), 700)
        self.assertEqual(service.longest_silence(RESUMED, 0, 2000), 1095)

    def test_only_the_serving_centres_failures_count(self) -> None:
        failed = [
            call(EAST, 0, outcome="unknown"),
            call(EAST, 0, "login", outcome="refused", reason="SESSION_CLOSED"),
        ]
        others = [confirmed(EAST, 0), call(WEST, 0, outcome="refused", reason="CENTRE_NOT_SERVING")]
        self.assertEqual(service.failed_calls(failed + others, "east"), failed)
