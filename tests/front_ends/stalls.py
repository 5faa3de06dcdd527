"""Measures how long the examples' token checks stall, after a long outage and when the primary freezes.

usage: stalls.py BUILT_EXAMPLES_FOLDER RUNS

It needs mount and network namespaces of its own. A machine that is off has no address, and packets
to it are dropped without a response. Fails if a recovery takes longer than the guide promises.
A Java client that starts during the outage needs an idle machine for that.
"""

import os
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from contextlib import closing, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from client import SCOPE, driver_commands
from local_cluster import LocalCluster
from names.network import DOMAIN, Names

SERVICE_CONFIG = Path(__file__).resolve().parents[2] / "proto/service-config.json"
SERVER_NAME = f"balancer.{DOMAIN}"
NODES = [f"10.9.1.{number}" for number in range(1, 7)]
NODE_NAMES = [str(number) for number in range(1, 7)]
WITNESS, CLIENTS = "10.9.3.1", "10.9.4.1"
# Each route's addresses before and after the outage. The clients of `late` start during it.
ROUTES = {
    "balancer": (["10.9.2.1"], ["10.9.2.1"]),
    "direct": (NODES, NODES),
    "late": ([], ["10.9.2.1"]),
    "moved": (["10.9.2.2"], ["10.9.2.3"]),
}
# Long enough for gRPC's default back-off to exceed both limits.
OUTAGE_SECONDS = 200
BALANCER_SECONDS_MAX, DIRECT_SECONDS_MAX = 10, 40
# gRPC's core has no limit for its pause after failed lookups. The guide says so.
UNLIMITED = ("Python", "moved")
WAIT_SECONDS = 150
CHECK_PAUSE_SECONDS = 0.25


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


def set_reachable(addresses: list[str], is_reachable: bool) -> None:
    for address in addresses:
        ip(f"route {'replace' if is_reachable else 'del'} local {address} dev lo src {CLIENTS}")


class Checker(threading.Thread):
    """One example's back end, which checks an unknown token again and again."""

    def __init__(self, driver: subprocess.Popen[str]) -> None:
        super().__init__(daemon=True)
        self.driver = driver
        self.successes: list[float] = []
        self.failures = 0
        self.start()

    def run(self) -> None:
        assert self.driver.stdin and self.driver.stdout
        with suppress(OSError, ValueError):
            while True:
                print("IntrospectToken", "A" * 43, SCOPE, sep="\t", file=self.driver.stdin, flush=True)
                if self.driver.stdout.readline() == "OK\n":
                    self.successes.append(time.monotonic())
                else:
                    self.failures += 1
                time.sleep(CHECK_PAUSE_SECONDS)

    def first_success_after(self, moment: float) -> float:
        """Returns the seconds since that moment, or infinity if there is none in time."""
        while not (later := [at for at in self.successes if at > moment]):
            if time.monotonic() > moment + WAIT_SECONDS:
                return float("inf")
            time.sleep(0.1)
        return later[0] - moment

    def longest_gap_since(self, moment: float) -> float:
        times = [moment, *(at for at in self.successes if at > moment), time.monotonic()]
        return max(after - before for before, after in zip(times, times[1:], strict=False))


class Site(LocalCluster):
    """Six nodes, an automatic witness, HAProxy, and the clients."""

    def __init__(self, folder: Path, names: Names) -> None:
        super().__init__(folder, os.environ["TIDEMARK_BIN"])
        self.names = names
        self.run(
            f"init --dir=cluster --always-open --host={','.join(NODES)} --port=7443 --health "
            f"--server-name={SERVER_NAME} --witness=automatic --witness-address={WITNESS}:7446"
        )

    def run(self, command: str, check: bool = True) -> str:
        done = self.execute(*command.split(), timeout=120)
        assert done.returncode == 0 or not check, f"{command}: {done}"
        return done.stdout

    def log(self, name: str) -> Path:
        return self.folder / "log"

    def start_nodes(self) -> None:
        set_reachable(NODES, True)
        self.start(*NODE_NAMES)
        deadline = time.monotonic() + WAIT_SECONDS
        while not self.serving_nodes():
            assert time.monotonic() < deadline, (self.folder / "log").read_text()[-3000:]
            time.sleep(0.1)

    def serving_nodes(self) -> list[int]:
        serving = []
        for index, address in enumerate(NODES):
            with (
                suppress(OSError),
                build_opener(ProxyHandler({})).open(f"http://{address}:7447/serving", timeout=2),
            ):
                serving.append(index)
        return serving

    def start_gateway(self, is_after_outage: bool) -> None:
        addresses = {f"{route}.{DOMAIN}": both[is_after_outage] for route, both in ROUTES.items()}
        balancers = sorted({address for route in addresses.values() for address in route} - set(NODES))
        set_reachable(balancers, True)
        lines = []
        for line in (self.folder / "cluster/haproxy.cfg").read_text().splitlines():
            match line.split():
                case ["bind", port]:
                    lines += [f"bind {address}{port}" for address in balancers]
                case ["user" | "group" | "log", *_]:
                    pass
                case _:
                    lines.append(line)
        (self.folder / "haproxy.cfg").write_text("\n".join(lines) + "\n")
        self.launch("balancer", "haproxy", "-db", "-n", "200", "-f", "haproxy.cfg")
        self.names.records = {name: route for name, route in addresses.items() if route}

    def cut_power(self) -> None:
        self.names.records = {}
        set_reachable([address for before, _ in ROUTES.values() for address in before], False)
        self.power_off("balancer", *NODE_NAMES)

    def start_checkers(self, built: Path, *routes: str) -> dict[tuple[str, str], Checker]:
        checkers, pipes = {}, {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        for route in routes:
            arguments = [SERVER_NAME, str(SERVICE_CONFIG), "cluster/ca/peer.pem"]
            for port, caller in ((7443, "front-ends/web-1"), (7444, "back-ends/ccms-1")):
                arguments += [
                    f"dns:///{route}.{DOMAIN}:{port}",
                    f"cluster/{caller}.pem",
                    f"cluster/{caller}.key",
                ]
            for language, command in driver_commands(built).items():
                if (language, route) != ("TypeScript", "direct"):
                    driver = self.launch(f"{language} {route}", *command, *arguments, **pipes)
                    checkers[language, route] = Checker(driver)
        return checkers


def measure(site: Site, built: Path) -> dict[tuple[str, str, str], float]:
    site.start("witness")
    site.start_nodes()
    site.start_gateway(is_after_outage=False)
    checkers = site.start_checkers(built, "balancer", "direct", "moved")
    for client, checker in checkers.items():
        assert checker.first_success_after(time.monotonic()) < WAIT_SECONDS, f"{client} never worked"

    site.cut_power()
    checkers |= site.start_checkers(built, "late")
    time.sleep(OUTAGE_SECONDS)
    site.start_nodes()
    returned = time.monotonic()
    site.start_gateway(is_after_outage=True)
    seconds = {
        ("outage", *client): checker.first_success_after(returned) for client, checker in checkers.items()
    }

    # The secondary must be synchronous again, or it may not take over.
    time.sleep(10)
    deadline = time.monotonic() + WAIT_SECONDS
    while "takes over by itself" not in (status := site.run("status", check=False)):
        assert time.monotonic() < deadline, status
        time.sleep(2)
    checkers = {
        client: checker for client, checker in checkers.items() if client[1] in ("balancer", "direct")
    }
    failures = {client: checker.failures for client, checker in checkers.items()}
    primary = NODE_NAMES[:3] if site.serving_nodes()[0] < 3 else NODE_NAMES[3:]
    frozen = time.monotonic()
    site.send(signal.SIGSTOP, *primary)
    time.sleep(40)
    for client, checker in checkers.items():
        if checker.failures > failures[client]:
            print(f"{checker.failures - failures[client]} checks failed in the freeze: {client}")
    return seconds | {
        ("freeze", *client): checker.longest_gap_since(frozen) for client, checker in checkers.items()
    }


def main() -> int:
    results = defaultdict(list)
    with tempfile.TemporaryDirectory() as scratch:
        names = Names(Path(scratch))
        ip(f"address add {CLIENTS} dev lo")
        set_reachable([WITNESS], True)
        # Nothing is at the other end.
        ip("link add name void up arp off type veth peer name void-end")
        ip("link set void-end up")
        ip(f"route add 10.9.0.0/16 dev void src {CLIENTS}")
        for run in range(int(sys.argv[2])):
            (folder := Path(scratch, str(run))).mkdir()
            with closing(Site(folder, names)) as site:
                for key, seconds in measure(site, Path(sys.argv[1])).items():
                    results[key].append(seconds)
                    print(f"run {run + 1}:", *key, f"{seconds:.1f} s", file=sys.stderr)
    late = 0
    for (event, language, route), runs in sorted(results.items()):
        limit = DIRECT_SECONDS_MAX if route == "direct" else BALANCER_SECONDS_MAX
        is_late = max(runs) > limit and (language, route) != UNLIMITED
        late += is_late
        each = " ".join(f"{seconds:.1f}" for seconds in runs)
        verdict = f"  OVER {limit} s" if is_late else ""
        print(f"{event:7}{language:11}{route:9}median {statistics.median(runs):5.1f} s  ({each}){verdict}")
    return 1 if late else 0


if __name__ == "__main__":
    sys.exit(main())
