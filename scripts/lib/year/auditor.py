"""Verifies signed statements and the audit trail, and compares them with the record."""

import csv
from collections import defaultdict
from typing import Any

from . import oracle
from .cli import ANY, DEGRADED, DONE
from .journal import Check
from .machines import other
from .record import Person, Snapshot
from .world import World


def key_flags(world: World) -> str:
    keys = world.cli.run("key list").json()["keys"]
    world.public_keys |= {key["checkpoint_key"] for key in keys if key["checkpoint_key"]}
    return " ".join(f"--key={key}" for key in sorted(world.public_keys))


def verify_bundle(world: World, folder: str, flags: str = "", code: int = DONE) -> Any:
    result = world.cli.run(f"drill verify {folder}/evidence.tmk {key_flags(world)} {flags}", ANY)
    world.journal.counts["bundles verified"] += 1
    failure = f"{folder} verifies with exit code {result.code}, not {code}: {result.stderr[-600:]}"
    world.journal.require(result.code == code, Check.STATEMENT, failure)
    return result.json()


def accounts_in(changes: list[Any]) -> set[str]:
    user_ids = {change["account"].rpartition("/")[2] for change in changes}
    return {user_id for user_id in user_ids if user_id and not user_id.startswith("_CANARY")}


def changed_since(world: World, snapshot: Snapshot) -> set[str]:
    return {
        user_id for user_id, person in world.record.people.items() if person != snapshot.people.get(user_id)
    }


def check_drill(world: World, folder: str, changed: set[str], removed: set[str]) -> None:
    report, require = (
        verify_bundle(world, f"{folder}/evidence", "--node-ca=cluster/ca/peer.pem"),
        world.journal.require,
    )
    discarded = accounts_in(report["discarded"])
    agrees = changed <= discarded <= changed | removed
    require(agrees, Check.STATEMENT, f"{folder} discarded {sorted(changed)}, but lists {sorted(discarded)}")
    omitted = removed - accounts_in([item["change"] for item in report["must_repeat"]])
    require(not omitted, Check.STATEMENT, f"{folder} omits the removals of {sorted(omitted)}")


def check_promotion(world: World, old_primary: str, lost: set[str]) -> None:
    world.primary = other(old_primary)
    folder = f"evidence/promotion-{world.clock.today()}"
    world.cli.run(f"centre report --dir={folder}", (DONE, DEGRADED))
    report = verify_bundle(world, folder, code=DEGRADED if lost else DONE)
    witness = report.get("witness") or {}
    found = (
        report["loss_list"],
        accounts_in(report["lost"]),
        witness.get("automatic"),
        witness.get("old_primary"),
    )
    expected = ("final", lost, None, None) if lost else ("nothing-lost", lost, True, old_primary)
    world.journal.require(found == expected, Check.STATEMENT, f"{folder} states {found}, not {expected}")


def access_report(world: World, flags: str) -> list[dict[str, str]]:
    """Saves and verifies a report. Returns its rows."""
    file = f"access-{next(world.numbers)}.csv"
    world.cli.run(f"audit access {file} {flags}")
    world.cli.run(f"audit verify {file} {key_flags(world)}")
    return list(csv.DictReader((world.folder / file).read_text("utf-8-sig").splitlines()))


def check_access_report(world: World, flags: str, people: dict[str, Person]) -> None:
    found: dict[str, set[str]] = defaultdict(set)
    for row in access_report(world, flags):
        if row["type"] == "account":
            found[row["user_id"]].add("account")
        elif row["type"] in ("method", "role") or (row["type"], row["value"]) == ("status", "active"):
            found[row["user_id"]].add(row["value"])
    expected = oracle.expected_access(people)
    missing, extra = oracle.surplus(expected, found), oracle.surplus(found, expected)
    world.journal.require(
        found == expected, Check.STATEMENT, f"the report {flags} lacks {missing}, and adds {extra}"
    )
    world.journal.counts["access reports verified"] += 1


def check_trail(world: World) -> None:
    (world.machines.cluster / "archives").mkdir(exist_ok=True)
    with world.journal.checking(Check.AUDIT):
        world.cli.run("audit verify --all-nodes")
    with world.journal.checking(Check.AUDIT):
        world.cli.run(f"audit verify --archives=cluster/archives {key_flags(world)}")


def audit(world: World) -> None:
    """Checks the trail, today's access, and the access at the previous visit."""
    check_trail(world)
    with world.journal.checking(Check.STATEMENT):
        check_access_report(world, "", world.record.people)
        if world.last_audit:
            check_access_report(world, f"--at={world.last_audit[0]}", world.last_audit[1].people)
    world.last_audit = (world.clock.text(5), world.record.snapshot())
    world.clock.advance(world.clock.now() + 10)
