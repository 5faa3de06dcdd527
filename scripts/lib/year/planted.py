"""Faults that show that the checks can fail. None of them touches the record."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from tidemark.admin.v1.change_request_service_pb2 import ChangeAct, Plain

from . import auditor, drills, installation, life, nights, operators, oracle, routines, unused
from .console import Console
from .journal import Check
from .machines import MEMBERS
from .record import Removal
from .waiting import until
from .world import World


@contextmanager
def detected(world: World, fault: str, check: Check, symptom: str) -> Iterator[None]:
    """The block must violate this check in this way. Its violations then do not count."""
    journal = world.journal
    journal.event, before = f"the planted fault `{fault}`", len(journal.violations)
    journal.expects_violations = True
    try:
        yield
    finally:
        journal.expects_violations = False
    if any(found == check and symptom in text for found, text in journal.violations[before:]):
        del journal.violations[before:]
        journal.info(f"detected by {check}: {fault}")
    else:
        journal.violate(check, "the check did not detect it")


@contextmanager
def stopped(world: World, fault: str = "") -> Iterator[None]:
    """Stops the cluster for the block, and starts it with this fault of the debug binary."""
    world.machines.cut_power(*MEMBERS)
    yield
    world.machines.planted_fault = fault
    world.machines.repair()
    world.machines.start(*MEMBERS)
    installation.await_nodes(world)
    world.await_service()
    operators.attend(world)


def missing_archive(world: World) -> None:
    world.cli.approve("audit retention --days=30 --backups=1")
    for _ in range(40):
        world.clock.advance(world.clock.now() + 0.9 * routines.DAY_S)
    nights.next_open_day(world)
    routines.backup(world)
    routines.archive(world)
    auditor.check_trail(world)
    with detected(world, "an archive is deleted", Check.AUDIT, "--archives"):
        for file in sorted((world.machines.cluster / "archives").iterdir())[:1]:
            file.unlink()
        auditor.check_trail(world)


def early_warnings(world: World) -> None:
    with detected(world, "accounts are warned early", Check.UNUSED, "must log in by"):
        installation.set_policy(world, {"suspend_unused_days": "30"})
        until("a warning", lambda: unused.differences(world))
        unused.compare(world, seconds=0)
    installation.set_policy(world, installation.POLICY)


def resumed_account(world: World) -> None:
    life.remove(world, person := life.pick(world), Removal.SUSPENSION)
    with detected(world, "a suspension is lifted", Check.REMOVED_ACCESS, f"{person.user_id} logged in"):
        Console(world, person).change(ChangeAct(resume=Plain()))
        oracle.check_changed(world)
    with detected(world, "the access report shows that account", Check.STATEMENT, person.user_id):
        auditor.check_access_report(world, "", world.record.people)
    Console(world, person).suspend()


def rolled_back_disks(world: World, next_fault: str) -> None:
    homes = [world.machines.home(name) for name in MEMBERS]
    with stopped(world):
        for home in homes:
            shutil.copytree(home / "data", home / "copy")
    until("a write", lambda: oracle.write(world))
    with detected(world, "all disks go back to a snapshot", Check.LOST_CHANGE, "writes were lost"):
        with stopped(world, next_fault):
            for home in homes:
                shutil.rmtree(home / "data")
                (home / "copy").rename(home / "data")
        oracle.check_accounts(world)


def unlisted_and_leaked_change(world: World) -> None:
    world.timetable.drills.append(world.clock.today())
    routines.set_timetable(world)
    with detected(world, "UnlistedPasswordChange", Check.STATEMENT, "discard-list"):
        drills.pausing_drill(world, life_events=0)
    on_branch = world.record.dead[-1].holder
    with detected(world, "a branch's password reaches the main line", Check.BRANCH_CHANGE, on_branch.user_id):
        world.front.change_password(world.record.people[on_branch.user_id], on_branch.password)
        oracle.check_changed(world)


def revoked_app(world: World) -> None:
    person = life.resident(world)
    with detected(world, "a person's 2FA disappears", Check.LOCKED_OUT, person.user_id):
        world.cli.change(f"account revoke-otp {person.name}")
        oracle.check_credentials(world, {person.user_id})


def detect_all(world: World) -> None:
    missing_archive(world)
    early_warnings(world)
    resumed_account(world)
    rolled_back_disks(world, next_fault="UnlistedPasswordChange")
    unlisted_and_leaked_change(world)
    revoked_app(world)
