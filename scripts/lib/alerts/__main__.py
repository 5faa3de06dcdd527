"""Runs the cases. `scripts/monitoring` starts this, and describes its arguments."""

import os
import signal
import sys
import time
from pathlib import Path

from identity_bench.processes import BenchError

from .cases import CASES
from .prometheus import ALERTS, Prometheus
from .site import Site
from .vanishing import check_vanishing


def check_coverage() -> None:
    covered = {alert for case in CASES.values() for alert in case.alerts}
    if different := sorted(ALERTS ^ covered):
        raise BenchError(f"each alert needs a case in scripts/lib/alerts/cases.py; these differ: {different}")


def run_cases(site: Site, names: list[str]) -> None:
    prometheus = Prometheus(site)
    site.install()
    prometheus.start()
    prometheus.await_silence()
    for name in names or CASES:
        began = time.monotonic()
        prometheus.fired, prometheus.cleared = set(), set()
        CASES[name].steps(site, prometheus)
        if unseen := CASES[name].alerts - (prometheus.fired & prometheus.cleared):
            raise BenchError(f"{name} did not see these fire and clear: {sorted(unseen)}")
        prometheus.await_silence()
        print(f"{name}: {', '.join(sorted(CASES[name].alerts))} ({time.monotonic() - began:.0f} s)")
    if not names:
        prometheus.check_names()
        prometheus.check_dashboard()
        print(f"{len(ALERTS)} alerts fired and cleared, and every query of the dashboard returns data")


def main(arguments: list[str]) -> None:
    check_coverage()
    if arguments == ["coverage"]:
        return
    if arguments == ["vanishing"]:
        check_vanishing()
        return
    folder, port, *names = arguments
    if unknown := set(names) - CASES.keys():
        raise BenchError(f"there is no case {sorted(unknown)}; choose from {list(CASES)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(os.EX_SOFTWARE))
    site = Site(Path(folder), int(port))
    try:
        run_cases(site, names)
    except BenchError:
        for log in sorted(site.folder.glob("*.log")):
            print(f"The end of {log.name}:", *log.read_text().splitlines()[-8:], sep="\n  ", file=sys.stderr)
        raise
    finally:
        site.close()


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except BenchError as error:
        sys.exit(f"scripts/monitoring: {error}")
