"""Runs histories and directed tests, and prints the verdicts. scripts/histories describes the arguments."""

import argparse
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from year.waiting import FAILURES

from . import drills, half_upgraded, replaced_leader, scenarios
from .cluster import Cluster
from .history import History

CHECK_S, CASE_S = 120, 600
Report = dict[str, Any]


def check_history(cluster: Cluster, history: History) -> Report:
    cluster.check_alive()
    cluster.stop()
    command = [os.environ["TIDEMARK_PORCUPINE"], str(cluster.folder / "history.json")]
    checked = subprocess.run(command, capture_output=True, text=True, timeout=CHECK_S, check=False)
    report: Report = json.loads(checked.stdout or "{}") or {"verdict": "failed", "detail": checked.stderr}
    outcomes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for one in history.operations:
        note = (
            " (machine)" if one.get("account") in history.machines else " (local)" if one.get("local") else ""
        )
        outcomes[one["kind"] + note][one["outcome"]] += 1
    return report | {"outcomes": outcomes}


def check_drill(cluster: Cluster, case: str) -> Report:
    drill = drills.record(cluster, case)
    report: Report = check_history(cluster, drill.history) | {"case": case, "seconds": drill.seconds}
    if drill.problems:
        details = filter(None, (*drill.problems, report.get("detail")))
        report.update(verdict="violated", detail="\n  ".join(details))
    return report


def check_replaced_leader(cluster: Cluster, line: str) -> Report:
    if replaced_leader.confirms_ended_token(cluster, line):
        return {"verdict": "violated", "detail": "the replaced leader confirmed a token that had ended"}
    cluster.check_alive()
    return {"verdict": "holds"}


def run_case(case: str, folder: Path) -> Report:
    """Runs a seed, a case of a drill, or the directed test on one kind of line."""
    cluster = Cluster(folder, Path(os.environ["TIDEMARK_BIN"]))
    try:
        if case.isdigit():
            return check_history(cluster, scenarios.record(cluster, int(case)).history)
        if case in half_upgraded.HISTORIES:
            return check_history(cluster, half_upgraded.record(cluster, case))
        return check_drill(cluster, case) if case in drills.CASES else check_replaced_leader(cluster, case)
    except FAILURES as error:
        return {"verdict": "failed", "detail": str(error)}
    finally:
        cluster.stop()


def title(case: str) -> str:
    if case in drills.CASES:
        return f"drill, {case}"
    if case.startswith("mixed-"):
        return f"half-upgraded, {case.removeprefix('mixed-')}"
    if not case.isdigit():
        return f"replaced leader, {case}"
    scenario, protection = scenarios.scenario_of(int(case))
    return f"seed {case}, {scenario.name}" + (f" ({protection})" if len(scenario.protections) > 1 else "")


class Batch:
    """Gives each case a process of its own, so that its relays and clients wait for no other's."""

    def __init__(self, keeps_folders: bool, wants_violation: bool) -> None:
        self.keeps_folders, self.wants_violation = keeps_folders, wants_violation
        self.is_over = False
        self.running: set[subprocess.Popen[str]] = set()

    def run(self, case: str) -> Report | None:
        if self.is_over:
            return None
        folder, began = Path(tempfile.mkdtemp(prefix=f"tidemark-history-{case}-")), time.monotonic()
        command = [sys.executable, "-B", "-m", "histories", f"--in={folder}", case]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            self.running.add(process)
            try:
                output = process.communicate(timeout=CASE_S)[0]
            except subprocess.TimeoutExpired:
                process.terminate()
                output = ""
            self.running.discard(process)
        report: Report = json.loads(
            output or '{"verdict": "failed", "detail": "the recorder gave no report"}'
        )
        text = f"{title(case)}: {report['verdict']}, {time.monotonic() - began:.0f} s"
        if report.get("lost_writes"):
            text += f", lost writes: {report['lost_writes']}"
        for name, seconds in report.get("seconds", {}).items():
            text += f"; {name} {seconds:.1f} s"
        if report.get("detail"):
            text += f"\n  {report['detail']}"
        is_wanted = self.wants_violation and report["verdict"] == "violated"
        self.is_over |= is_wanted
        if self.keeps_folders or not (is_wanted or report["verdict"] == "holds"):
            text += f"\n  the history and the logs are in {folder}"
        else:
            shutil.rmtree(folder)
        print(text, flush=True)
        return report

    def run_all(self, cases: list[str], jobs: int) -> list[Report]:
        pool = ThreadPoolExecutor(jobs)
        try:
            return [report for report in pool.map(self.run, cases) if report]
        finally:
            self.is_over = True
            for process in self.running.copy():
                process.terminate()


def listed(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.most_common())


def print_medians(reports: list[Report]) -> bool:
    """Returns whether service returned in time. Drills in which the branch serves on do not count."""
    timed = [report for report in reports if drills.SERVED_AFTER in report.get("seconds", {})]
    groups = {report["case"]: [one for one in timed if one["case"] == report["case"]] for report in timed}
    is_in_time = True
    for name, group in (groups | {"all of these": timed} if timed else {}).items():
        served_after, pause = (
            statistics.median(report["seconds"][measure] for report in group)
            for measure in (drills.SERVED_AFTER, drills.TOTP_PAUSE)
        )
        text = f"median of {len(group)}, {name}: {drills.SERVED_AFTER} {served_after:.1f} s"
        if served_after > drills.SERVED_AFTER_S_MAX:
            text += f", which is over the limit of {drills.SERVED_AFTER_S_MAX} s"
            is_in_time = False
        print(f"{text}; {drills.TOTP_PAUSE} {pause:.1f} s")
    return is_in_time


def main() -> int:
    parser = argparse.ArgumentParser("scripts/histories")
    parser.add_argument("cases", nargs="+")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--until-violation", action="store_true")
    parser.add_argument("--keep", action="store_true")
    parser.add_argument("--scenario", action="store_true")
    parser.add_argument("--in", dest="folder", type=Path, help=argparse.SUPPRESS)
    flags = parser.parse_args()
    # Without a handler, SIGTERM would leave the servers running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if flags.folder:
        print(json.dumps(run_case(flags.cases[0], flags.folder)))
        return 0

    cases = list(drills.CASES) if flags.cases == ["drills"] else flags.cases
    if flags.scenario:
        cases = [str(scenarios.seed_of(name)) for name in cases]
    reports = Batch(flags.keep, flags.until_violation).run_all(cases * flags.rounds, flags.jobs)
    outcomes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for report in reports:
        for kind, counts in report.get("outcomes", {}).items():
            outcomes[kind].update(counts)
    for kind in sorted(outcomes):
        print(f"  {kind}: {listed(outcomes[kind])}")
    is_in_time = print_medians(reports)
    verdicts = Counter(report["verdict"] for report in reports)
    print(f"verdicts: {listed(verdicts)}; CPU time: {sum(os.times()[:4]):.0f} s")
    is_pass = "violated" in verdicts if flags.until_violation else set(verdicts) == {"holds"}
    return 0 if is_pass and is_in_time else 1


sys.exit(main())
