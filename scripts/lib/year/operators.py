"""Scripted operators. Each remedy runs only when an alert, `status` or `doctor` calls for it."""

import re
import sys
import time
from collections.abc import Callable

from . import findings, routines
from .journal import Check
from .machines import CENTRES, MEMBERS, other
from .timetable import holidays_file
from .waiting import FAILURES
from .world import World

SETTLE_S = 90
# `doctor` makes every node unwrap its keys, so it runs only this often while `status` has findings.
DOCTOR_PAUSE_S = 10
SILENCED = (
    # The alert assumes hourly backups. `doctor` warns after eight days.
    r"alert TidemarkBackupOld",
    # The nodes share the disk with everything else on the machine.
    r"doctor disks",
    # Only a note. `doctor` warns after a day.
    r"status: .* awaits? review",
    # Some drills take business hours on purpose.
    r"(doctor timetable|status:.* calendar): .*is within business hours",
    # Granting a drill is planned work, which `PausingDrill` does on the day.
    r"status: .* no grant or approval lets anybody open it",
)

# Returns False if there is nothing to do yet.
Remedy = Callable[[World, re.Match[str]], bool | None]


def start_machines(world: World, _: re.Match[str]) -> bool:
    machines = world.machines
    stopped = [name for name in MEMBERS if not machines.runs(name) and name not in machines.broken]
    stopped = [name for name in stopped if machines.home(name).exists()]
    for name in stopped:
        if name in machines.processes:
            cause = f"{name} exited: {machines.log(name).read_text().splitlines()[-1]}"
            if cause in world.stuck_findings:
                sys.exit(f"the run cannot go on, because {cause}")
            world.stuck_findings.add(cause)
            world.journal.violate(Check.SERVICE, cause)
    machines.start(*stopped)
    return bool(stopped)


def replace_witness(world: World, _: re.Match[str]) -> bool:
    if is_lost := not world.machines.home("witness").exists() and "witness" not in world.machines.broken:
        routines.set_up_witness(world, "replace")
    return is_lost


def replace_node(world: World, found: re.Match[str]) -> bool:
    if is_member := any(row["node"] == int(found[1]) for row in world.cli.status()["lines"]):
        world.cli.approve(f"node replace {found[1]} --confirm={found[1]}")
    return is_member


def sign_standing_order(world: World, _: re.Match[str]) -> None:
    world.cli.approve("witness mode automatic")


def renew_grants(world: World, found: re.Match[str]) -> None:
    for script in re.findall(r"standing grant of \S+ to (?:script/)?(\w+)", found.string):
        routines.grant(world, script)


def load_holidays(world: World, _: re.Match[str]) -> None:
    file = world.write("holidays.txt", holidays_file(world.clock.today().year + 1))
    world.cli.change(f"calendar set --holidays={file}")


def review_removals(world: World, _: re.Match[str]) -> None:
    for review in world.cli.run("account reviews").json()["acts"]:
        world.cli.change(f"account review {review['act'].rpartition('/')[2]} --as=carol")


def take_backup(world: World, _: re.Match[str]) -> None:
    routines.backup(world, by_hand=True)


def start_backup_job(world: World, _: re.Match[str]) -> None:
    routines.backup(world)


def roll_over(world: World, found: re.Match[str]) -> None:
    world.cli.change(f"session rollover {found[1]} --hold-rest --confirm={found[1]}")


def repeat_removals(world: World, _: re.Match[str]) -> bool:
    held = [one for one in world.cli.run("session answer-holds --list").json()["histories"] if one["held"]]
    for history in held:
        world.journal.debug(world.cli.run(f"session answer-holds {history['session']} --list").stdout)
        world.cli.change(f"session answer-holds {history['session']} --repeat-all")
    return bool(held)


def accept_gap(world: World, found: re.Match[str]) -> None:
    """Only for a restore. The other gaps must close by themselves, once the nodes are back."""
    world.cli.approve(f"session answer-holds {found[1]} --accept-gap")


def lift_legal_hold(world: World, _: re.Match[str]) -> None:
    world.cli.approve("audit retention --lift-hold")


def reinstate(world: World, _: re.Match[str]) -> None:
    centre = other(primary := world.cli.primary())
    world.cli.approve(f"centre reinstate --centre={centre} --confirm={centre} --node={CENTRES[primary][0]}")


def override_witness(world: World, _: re.Match[str]) -> None:
    world.cli.approve(f"witness override --accept-split-brain --node={world.cli.leader()}")


def promote(world: World, found: re.Match[str]) -> None:
    centre = found[1]
    flags = f"--confirm={centre} --node={CENTRES[centre][0]} --accept-loss=unknown --accept-split-brain"
    world.cli.approve(f"centre promote --to={centre} {flags}")


Runbook = list[tuple[str, Remedy]]
ROUTINE: Runbook = [
    (r"alert Tidemark(NodeDown|WitnessUnusable)", start_machines),
    (r"alert TidemarkWitnessUnusable", replace_witness),
    (r"node replace (\d+)", replace_node),
    # The remedies below are refused while a branch waits for its rollover.
    (r"doctor rollover: (\S+): \d+ changes must be repeated", roll_over),
    (r"doctor standing order:.*witness mode automatic", sign_standing_order),
    (r"(doctor grants|status(: \w+)?): standing grant", renew_grants),
    (r"doctor holidays:", load_holidays),
    (r"doctor reviews: \d", review_removals),
    (r"start the backup job again|repair its timer", start_backup_job),
    (r"doctor backup:", take_backup),
    (r"answer-holds", repeat_removals),
    (r"answer-holds (restore-\d+) --accept-gap", accept_gap),
    (r"--lift-hold", lift_legal_hold),
    (r"^status: (?!PROMOTED_AUTOMATICALLY).*centre reinstate", reinstate),
]
# Used only in I14's exceptions. After any other disaster, the service must return by itself.
EMERGENCY: Runbook = [
    ROUTINE[0],
    (r"tidemark witness override", override_witness),
    (r"tidemark centre promote --to (\w+)", promote),
]


def outline(finding: str) -> str:
    return re.sub(r"\d+", "N", finding)[:80]


def is_overlooked(world: World, finding: str) -> bool:
    """Operators read warnings about grants only in some weeks, so that some grants expire."""
    return (
        re.match(r"(doctor grants|status(: \w+)?): standing grant", finding) is not None
        and world.clock.today().isocalendar().week % 4 != 0
    )


def open_findings(
    world: World, source: Callable[[World], list[str]] = findings.alerts_and_status
) -> list[str]:
    return [
        finding
        for finding in source(world)
        if not any(re.match(pattern, finding) for pattern in SILENCED)
        and not is_overlooked(world, finding)
        and outline(finding) not in world.stuck_findings
    ]


def respond(world: World, runbook: Runbook, found: list[str]) -> bool:
    """Applies the first remedy that a finding calls for."""
    for pattern, remedy in runbook:
        match = next(filter(None, (re.search(pattern, finding) for finding in found)), None)
        if match and remedy(world, match) is not False:
            world.journal.interventions[remedy.__name__] += 1
            world.journal.info(f"  operators: {remedy.__name__}, for {match.string[:60]}")
            return True
    return False


def attend(world: World, runbook: Runbook = ROUTINE, is_done: Callable[[], object] = lambda: False) -> None:
    """Works until nothing is reported any more. A finding that stays is a violation."""
    deadline, pause, doctor_due = time.monotonic() + SETTLE_S, 0.2, 0.0
    while not is_done():
        found, now = open_findings(world), time.monotonic()
        if runbook is ROUTINE and (not found or now > min(doctor_due, deadline)):
            found += open_findings(world, findings.doctor)
            doctor_due = now + DOCTOR_PAUSE_S
        if not found:
            return
        world.journal.debug("\n    ".join(["findings:", *found]))
        if now > deadline:
            world.stuck_findings.update(map(outline, found))
            world.journal.violate(Check.PROCEDURE, f"operators cannot clear {found}")
            return
        try:
            if respond(world, runbook, found):
                pause = 0.2
            elif "alert TidemarkPromotedAutomatically" in found:
                # Automatic reinstatement waits for a minute on the cluster's clock.
                world.clock.advance(world.clock.now() + 20)
        except FAILURES as error:
            world.journal.debug(f"the remedy failed: {error}")
        time.sleep(pause)
        pause = min(1.5 * pause, 1)
