"""Plays a schedule, and prints the result. scripts/year describes the arguments."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from . import days, installation, planted, schedule
from .certificates import TIMER_PAUSE_S
from .growth import Growth
from .journal import Check
from .outage import PROBE_PAUSE_S
from .timetable import Timetable, day_number
from .waiting import repeating
from .world import World


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/year")
    parser.add_argument("length", choices=("year", "week"))
    parser.add_argument("seed", type=int)
    parser.add_argument("--hours", choices=("always", "business"))
    parser.add_argument("--only", nargs="*", choices=schedule.EVENTS, metavar="EVENT")
    parser.add_argument("--keep", action="store_true")
    parser.add_argument("--long-certificates", action="store_true")
    return parser.parse_args()


def play(world: World, plan: schedule.Schedule, is_week: bool) -> None:
    growth, is_year = Growth(world), len(plan) == schedule.YEAR_DAYS
    schedule.announce_drills(plan, world.timetable)
    installation.install(world, firms=50 if is_year else 4)
    with repeating(world.outage.probe, PROBE_PAUSE_S), repeating(world.renewal.tick, TIMER_PAUSE_S):
        for number, events in enumerate(plan):
            days.play_day(world, day_number(number), events)
            growth.sample(number)
        days.final_checks(world)
        if is_year:
            growth.check()
            archives = list(world.folder.glob("cluster*/archives/*"))
            world.journal.counts["archives"] = len(archives)
            world.journal.require(archives, Check.AUDIT, "no record was archived in the whole year")
        print_counts("events and checks", world.journal.counts)
        print_counts("seconds of outage", world.outage.seconds)
        print_counts("seconds in which one-time codes were paused", world.outage.code_pauses)
        print_counts("times that operators had to act", world.journal.interventions)
        if is_week and not world.journal.violations:
            planted.detect_all(world)


def print_counts(title: str, counts: Mapping[str, float]) -> None:
    parts = ", ".join(
        f"{name} {count:.0f}" for name, count in sorted(counts.items(), key=lambda one: -one[1])
    )
    print(f"{title}: {sum(counts.values()):.0f} ({parts})")


def main() -> int:
    flags = arguments()
    hours = flags.hours or ("always" if flags.seed % 2 else "business")
    timetable, is_week = Timetable(hours == "always"), flags.length == "week"
    if flags.only is not None:
        plan = schedule.only(flags.only, timetable)
    else:
        plan = schedule.week() if is_week else schedule.year(flags.seed, timetable)
    folder = Path(tempfile.mkdtemp(prefix=f"tidemark-{flags.length}-{flags.seed}-"))
    print(f"seed {flags.seed}, hours: {hours}, folder: {folder}")
    current = Path(os.environ["TIDEMARK_BIN"])
    world = World(
        folder, flags.seed, timetable, Path(os.environ.get("TIDEMARK_PREVIOUS_BIN") or current), current
    )
    world.renewal.is_wanted = not flags.long_certificates
    # Without a handler, SIGTERM would leave the servers running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        with world.journal.checking(Check.SERVICE):
            play(world, plan, is_week)
    finally:
        world.machines.cut_power(*world.machines.processes)
    violations = world.journal.violations
    world.journal.info(f"violations: {len(violations)}; CPU time: {sum(os.times()[:4]):.0f} s")
    for check, text in violations:
        print(f"  {check}: {text.splitlines()[0][:200]}")
    if violations or flags.keep:
        print(f"the logs are in {folder}")
    else:
        shutil.rmtree(folder)
    return 1 if violations else 0


sys.exit(main())
