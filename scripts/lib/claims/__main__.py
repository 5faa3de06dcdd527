"""Runs the cases, and prints their violations. scripts/claims describes the arguments."""

import argparse
import dataclasses
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from identity_bench.processes import BenchError
from year.waiting import FAILURES

from . import cases, oracle
from .play import Play
from .record import Json
from .site import Site
from .stage import stage
from .watch import Watch

CASE_S = 600
# Clusters that start together would slow each other down.
STAGGER_S = 8


def new_watch(folder: Path) -> Watch:
    return Watch(Site(folder, Path(os.environ["TIDEMARK_BIN"])))


def run_case(case: str, watch: Watch) -> Json:
    play, record, failure = Play(watch, case), watch.record, ""
    try:
        with watch.running():
            play.run()
    except (*FAILURES, OSError) as error:
        failure = str(error)
    finally:
        watch.site.stop()
    watch.site.write("record.json", json.dumps(dataclasses.asdict(record), default=sorted))
    if failure and not any(truth.faults for truth in record.truths):
        return {"violations": [], "failure": f"{failure}. No fault was caused yet; is the machine too busy?"}
    counts = {
        "logins": len(record.attempts),
        "failed logins": sum(bool(one.failure) for one in record.attempts),
        "answers": len(record.readings),
        "predictions": len(record.losses),
        "commands": len(record.steps_run),
    }
    notes = [f"did not run a command, because it cannot check that {fact}" for fact in play.unknown_facts]
    return {"violations": oracle.violations(record), "failure": failure, "counts": counts, "notes": notes}


class Batch:
    """Gives each case a process and a cluster of its own."""

    def __init__(self, flags: argparse.Namespace) -> None:
        self.flags = flags
        self.is_over = False
        self.running: set[subprocess.Popen[str]] = set()
        self.counts: Counter[str] = Counter()

    def report_of(self, case: str, folder: Path) -> Json:
        command = [sys.executable, "-B", "-m", "claims", f"--in={folder}", case]
        # Linux may share the CPU by session, and the relays must not wait for another case's.
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as process:
            self.running.add(process)
            try:
                output = process.communicate(timeout=CASE_S)[0]
            except subprocess.TimeoutExpired:
                process.terminate()
                output = ""
            self.running.discard(process)
        report: Json = json.loads(output or '{"violations": [], "failure": "the case gave no report"}')
        return report

    def passes(self, place: int, case: str) -> bool:
        time.sleep(place * STAGGER_S if place < self.flags.jobs else 0)
        if self.is_over:
            return False
        folder, began = Path(tempfile.mkdtemp(prefix="tidemark-claims-")), time.monotonic()
        report = self.report_of(case, folder)
        self.counts.update(report.get("counts", {}))
        found = {check for check, _ in report["violations"]}
        lines = [f"{check}: {text}" for check, text in report["violations"]] + report.get("notes", [])
        is_pass, verdict = not found, "VIOLATED" if found else "holds"
        if report["failure"]:
            is_pass, verdict = False, verdict if found else "FAILED"
            lines.append(f"the case did not finish: {report['failure']}")
        if is_pass and not self.flags.keep:
            shutil.rmtree(folder)
        else:
            lines.append(f"record.json, journal.log and the logs are in {folder}")
        print("\n  ".join([f"{case}: {verdict}, {time.monotonic() - began:.0f} s", *lines]), flush=True)
        return is_pass

    def run(self, selected: list[str]) -> bool:
        pool, began = ThreadPoolExecutor(self.flags.jobs), time.monotonic()
        try:
            passed = sum(pool.map(self.passes, range(len(selected)), selected))
        finally:
            self.is_over = True
            for process in self.running.copy():
                process.terminate()
        counts = ", ".join(f"{count} {name}" for name, count in self.counts.items())
        print(f"{passed} of {len(selected)} cases passed in {time.monotonic() - began:.0f} s: {counts}")
        return passed == len(selected)


def main() -> int:
    parser = argparse.ArgumentParser("scripts/claims")
    parser.add_argument("cases", nargs="*")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--shard", default="1/1")
    parser.add_argument("--jobs", type=int, default=2)
    for switch in ("--keep", "--list", "--stage"):
        parser.add_argument(switch, action="store_true")
    parser.add_argument("--in", dest="folder", type=Path, help=argparse.SUPPRESS)
    flags = parser.parse_args()
    # Without a handler, SIGTERM would leave the servers running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if flags.folder:
        print(json.dumps(run_case(flags.cases[0], new_watch(flags.folder))))
        return 0
    if flags.stage:
        case = cases.select(flags.cases, flags.seed)[0] if flags.cases else ""
        with tempfile.TemporaryDirectory(prefix="tidemark-claims-") as folder:
            watch = new_watch(Path(folder))
            try:
                with suppress(KeyboardInterrupt), watch.running():
                    stage(watch, case)
            finally:
                watch.site.stop()
        return 0
    shard, shards = map(int, flags.shard.split("/"))
    selected = cases.select(flags.cases, flags.seed)[shard - 1 :: shards]
    if flags.list:
        print(*selected, sep="\n")
        return 0
    if not flags.cases or "pairs" in flags.cases:
        print(f"the pairs are those of TIDEMARK_SEED={flags.seed}")
    return 0 if Batch(flags).run(selected) else 1


try:
    sys.exit(main())
except BenchError as error:
    sys.exit(f"scripts/claims: {error}")
