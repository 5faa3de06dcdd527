"""Predicts from the record who is warned and suspended as unused, and compares the cluster with that.

Most accounts never log in, so they are the planted idle ones. People who have an app answer a warning
in its last days.
"""

from collections import defaultdict
from datetime import date, datetime, timedelta

from tidemark.account.v1 import account_pb2 as account

from . import oracle
from .clock import ZONE
from .journal import Check
from .record import Person, Removal
from .waiting import until
from .world import World

LIMIT_DAYS, WARNING_DAYS = 90, 14
# Longer than any run of closed days.
ANSWERED_DAYS_AHEAD = 5
PASS_S = 30


def idle_days(world: World, person: Person) -> int:
    return (world.clock.today() - datetime.fromtimestamp(person.last_use, ZONE).date()).days


def subjects(world: World) -> list[Person]:
    """The active people, without each firm's two most recently used administrators."""
    active = [one for one in world.record.people.values() if one.status == "active"]
    admins = defaultdict(list)
    for person in sorted(active, key=lambda one: (one.last_use, one.user_id)):
        if person.is_admin:
            admins[person.firm].append(person.user_id)
    return [one for one in active if one.user_id not in admins[one.firm][-2:]]


def predict(world: World) -> int:
    """Applies today's pass to the record. Returns the number of accounts that it changes."""
    today, counts, changed = world.clock.today(), world.journal.counts, 0
    for person in subjects(world):
        if person.log_in_by and person.log_in_by + timedelta(7) < today:
            person.log_in_by = None
        if person.log_in_by and person.log_in_by < today:
            person.log_in_by = None
            world.record.remove(person, Removal.SUSPENSION)
            counts["unused accounts suspended"] += 1
            changed += 1
        elif not person.log_in_by and idle_days(world, person) >= LIMIT_DAYS - WARNING_DAYS:
            person.log_in_by = today + timedelta(WARNING_DAYS)
            counts["unused accounts warned"] += 1
            changed += 1
    return changed


def differences(world: World) -> list[str]:
    expected = {one.user_id: one.log_in_by for one in subjects(world)}
    found = []
    for one in oracle.list_accounts(world):
        person = world.record.people.get(one.user_id)
        last_day = date.fromisoformat(one.log_in_by_date) if one.log_in_by_date else None
        if last_day != expected.get(one.user_id):
            found.append(f"{one.user_id} must log in by {last_day}, not {expected.get(one.user_id)}")
        elif person and (one.status == account.ACCOUNT_STATUS_ACTIVE) != (person.status == "active"):
            found.append(f"{one.user_id} should be {person.status}")
    return found


def compare(world: World, seconds: float = PASS_S) -> None:
    found: list[str] = []

    def agrees() -> bool:
        found[:] = differences(world)
        return not found

    with world.journal.checking(Check.UNUSED):
        try:
            until("the pass over unused accounts", agrees, seconds)
        finally:
            world.journal.require(not found, Check.UNUSED, f"{len(found)} accounts differ: {found[:8]}")


def await_pass(world: World) -> None:
    """Waits for the day's pass, so that no login of the run overtakes it."""
    if world.is_upgraded and predict(world):
        compare(world)


def answer_warnings(world: World) -> None:
    soon = world.clock.today() + timedelta(ANSWERED_DAYS_AHEAD)
    for person in subjects(world):
        if person.seed and person.log_in_by and person.log_in_by <= soon:
            world.journal.counts["warnings answered"] += 1
            oracle.check_login(world, person)
