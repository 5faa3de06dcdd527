"""Planted records, which show that each check of the verdict can fail."""

import unittest

from .plan import PARTS, Plan
from .record import BALANCER, DIRECT, PORTAL, Check, ClientName, Record
from .verdict import last_needed_part, outcomes

END = 1000
# Each part is back 100 s after the one before it, so `east` is back at 500 and `portals` at 700.
ORDER = ("balancers", "dns", "keys", "witness", "east", "west", "portals")


def planted(order: tuple[str, ...] = ORDER, **served: range | list[int]) -> Record:
    """Returns a record with one client for each given route, which is served in those seconds."""
    record = Record({"cut": 0, "end": END})
    for number, part in enumerate(order, 1):
        record.events |= {f"{part} on": number * 100 - 2, f"{part} back": number * 100}
    for route, seconds in served.items():
        record.checks[ClientName(route, "Go")] = [Check(-1), Check(30, "UNAVAILABLE"), *map(Check, seconds)]
    return record


def problems(record: Record) -> str:
    return "; ".join(problem for outcome in outcomes(record) for problem in outcome.problems())


class Limits(unittest.TestCase):
    def test_each_route_passes_at_its_limit_and_fails_a_second_later(self) -> None:
        for route, last_allowed in {BALANCER: 510, DIRECT: 540, PORTAL: 710}.items():
            self.assertEqual(problems(planted(ORDER, **{route: range(last_allowed, END)})), "")
            late = planted(ORDER, **{route: range(last_allowed + 1, END)})
            self.assertIn("not served from 0.0 s", problems(late))

    def test_a_client_that_is_never_served_fails(self) -> None:
        self.assertIn("never served again; last failure: UNAVAILABLE", problems(planted(direct=[])))

    def test_a_later_stall_fails_also_at_the_end(self) -> None:
        self.assertIn(
            "from 99.0 s to 111.0 s", problems(planted(balancer=[*range(501, 600), *range(611, END)]))
        )
        self.assertIn("to 500.0 s", problems(planted(balancer=range(501, 900))))

    def test_service_without_a_needed_part_fails(self) -> None:
        self.assertIn("served without east", problems(planted(direct=range(450, END))))

    def test_the_primary_needs_the_first_of_the_other_two_sites(self) -> None:
        record = planted(("dns", "keys", "east", "west", "balancers", "witness", "portals"))
        needed = [last_needed_part(record, route) for route in (DIRECT, BALANCER, PORTAL)]
        self.assertEqual(needed, ["west", "balancers", "portals"])


class Plans(unittest.TestCase):
    def test_every_part_returns_once_and_can_come_last(self) -> None:
        plans = [Plan.from_seed(seed, 180) for seed in range(100)]
        for plan in plans:
            self.assertCountEqual([part for _, part in plan.steps], PARTS)
            self.assertTrue(all(0 <= wait <= 180 for wait, _ in plan.steps))
        self.assertEqual({plan.steps[-1][1] for plan in plans}, set(PARTS))
