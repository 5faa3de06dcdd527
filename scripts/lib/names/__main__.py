"""Runs every case at once, each with a gateway, a name and nodes of its own."""

import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from . import units
from .gateway import Gateway, edited_by_hand, written_by_init
from .network import DOMAIN, Failure, Names, Node

# By default, HAProxy disables a server 30 s after its name has vanished.
VANISHED_SECONDS = 36
# HAProxy starts only after it has tried each name.
START_SECONDS = 25


@dataclass(frozen=True)
class Case:
    # `both` is in the hosts file, and DNS has another serving node under that name.
    kind: Literal["full", "short", "hosts", "both"]
    follows_names: bool
    failure: Failure = Failure.NXDOMAIN
    config: Callable[[Path, str, int], str] = written_by_init

    def __str__(self) -> str:
        runs = "with follow-names" if self.follows_names else "HAProxy alone"
        return f"{self.kind}, {self.failure.name}, {self.config.__name__}, {runs}"


CASES = [
    *(Case("full", False, failure) for failure in Failure),
    Case("full", False, config=edited_by_hand),
    Case("short", False),
    Case("hosts", False),
    Case("full", True),
    Case("short", True),
    Case("short", True, Failure.SILENCE),
    Case("hosts", True),
    Case("both", True),
]


def run(case: Case, number: int, names: Names, folder: Path) -> str:
    full_name, port = f"node{number}.{DOMAIN}", 7000 + 10 * number
    host = f"node{number}" if case.kind == "short" else full_name
    first, second, foreign = (Node(f"127.1.{number}.{last}", port) for last in (1, 2, 3))

    def publish(node: Node | None) -> None:
        if case.kind in ("full", "short"):
            names.records[full_name] = [node.address] if node else case.failure
        else:
            names.set_host(host, node.address if node else None)

    folder.mkdir()
    config = case.config(folder, host, port)
    if case.kind != "full" and not case.follows_names:
        publish(first)
        with Gateway(folder, config, port, case.follows_names) as gateway:
            gateway.wait_for(first.address, "present at start", START_SECONDS)
            publish(None)
            gateway.hold(first.address, VANISHED_SECONDS, "vanished")
        return "works as at start"

    publish(None)
    with Gateway(folder, config, port, case.follows_names) as gateway:
        gateway.wait_for("", "missing at start", START_SECONDS)
        time.sleep(3)
        publish(first)
        if case.kind == "both":
            names.records[full_name] = [foreign.address]
        appeared = gateway.wait_for(first.address, "appeared")
        gateway.hold(first.address, 5, "appeared")

        publish(second)
        changed = gateway.wait_for(second.address, "changed")

        if case.kind != "both":
            publish(None)
        gateway.hold(second.address, VANISHED_SECONDS, "vanished")
        # Outside a session, the backup list must have followed too.
        second.is_serving = False
        time.sleep(2)
        gateway.hold(second.address, 1, "no node serves")

        gateway.reload()
        if case.follows_names:
            gateway.wait_for(second.address, "reloaded while vanished")
        publish(first)
        gateway.wait_for(first.address, "returned")

        gateway.reload()
        first.is_serving, second.is_serving = False, True
        publish(second)
        gateway.wait_for(second.address, "present at start, and then changed")
    return f"appeared {appeared:.1f} s, changed {changed:.1f} s"


def main() -> int:
    failed = 0
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(2 * len(CASES)) as pool:
        names = Names(Path(scratch))
        results = {
            "nginx": pool.submit(units.nginx_needs_no_name),
            "units": pool.submit(units.units_never_give_up),
            "a timer's job": pool.submit(units.job_waits_for_the_cluster, names, Path(scratch, "job")),
        }
        for number, case in enumerate(CASES):
            results[str(case)] = pool.submit(run, case, number, names, Path(scratch, str(number)))
            time.sleep(0.3)
        for title, result in results.items():
            try:
                print(f"ok      {title}: {result.result()}")
            except (AssertionError, subprocess.SubprocessError) as error:
                failed += 1
                print(f"FAILED  {title}: {error}")
    return 1 if failed else 0


sys.exit(main())
