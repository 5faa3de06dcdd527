"""Takes the four examples through every event of `tidemark dev`, while they keep logging people in.

usage: conformance.py BUILT_EXAMPLES_FOLDER RUNS

Two control runs follow, in which a damaged service config must make the same clients fail.
"""

import json
import os
import shutil
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from client import Client, Login, People, driver_commands
from dev_service import DevService, running_dev, running_haproxy

PEOPLE = 600
# After an event, each client must complete this many logins before the next one begins.
LOGINS_AFTER = 3
# The longest pause of codes is 37 s.
RECOVERY_SECONDS_MAX = 60
# grpc-js has no health checks, so TypeScript cannot use the nodes directly.
CLIENTS = [
    *((language, route) for language in ("Go", "Java", "Python") for route in ("six nodes", "balancer")),
    ("TypeScript", "balancer"),
    ("TypeScript", "HAProxy"),
]
# How each call learns that the opening or close of a drill has ended its login.
ENDED_BY_DRILL = {
    "BeginLogin": {"LINE_CHANGED"},
    "VerifyFactor": {"LINE_CHANGED", "CREDENTIALS_REJECTED"},
    "IntrospectToken": {"inactive token"},
    "Logout": {"LINE_CHANGED", "TOKEN_EXPIRED"},
}
COLUMNS = ("completed", "ALREADY_DONE", "CODES_PAUSED", "ended by a drill", "failed")


@dataclass(frozen=True)
class Event:
    name: str
    control: str
    # The state that the control must leave.
    serving: str
    drill: bool = False


EVENTS = [
    Event("leader restart", "/leader/restart", "east"),
    Event("switchover", "/switchover", "west"),
    Event("leader restart at west", "/leader/restart", "west"),
    Event("switchover back", "/switchover", "east"),
    Event("drill begins", "/drill/begin", "west", drill=True),
    Event("leader restart in the drill", "/leader/restart", "west", drill=True),
    Event("drill ends", "/drill/end", "east"),
    Event("takeover", "/centres/east/lose", "west"),
    Event("lost centre returns", "/centres/east/return", "west"),
    Event("switchover to the returned centre", "/switchover", "east"),
]


@dataclass
class Period:
    """The time from a control's request to its response."""

    name: str
    began: float
    ended: float = float("inf")
    changes_line: bool = False

    def overlaps(self, login: Login) -> bool:
        return login.began <= self.ended and login.ended >= self.began


class Run:
    """Clients, the events that they went through, and the verdict on each of their logins."""

    def __init__(self, dev: DevService, clients: list[Client]):
        self.dev, self.clients = dev, clients
        self.periods = [Period("start", 0, 0)]
        self.problems: list[str] = []

    def play(self, events: list[Event]) -> None:
        stop = threading.Event()
        with ThreadPoolExecutor(len(self.clients)) as threads:
            loops = [threads.submit(client.keep_logging_in, stop) for client in self.clients]
            try:
                self.wait_for_logins(Period("start", 0, time.time()), loops, in_drill=False)
                for event in events:
                    self.wait_for_logins(self.cause(event), loops, event.drill)
            finally:
                stop.set()
        for loop in loops:
            loop.result()

    def cause(self, event: Event) -> Period:
        period = Period(event.name, time.time(), changes_line=event.control.startswith("/drill/"))
        self.periods.append(period)
        self.dev.control("POST", event.control)
        period.ended = time.time()
        print(f"  {event.name}: {period.ended - period.began:.1f} s", flush=True)
        state = self.dev.control("GET", "/state")
        if (state["serving"], state["drill"]) != (event.serving, event.drill):
            raise RuntimeError(f"after {event.name}, the state is {state}")
        return period

    def wait_for_logins(self, period: Period, loops: list[Future[None]], in_drill: bool) -> None:
        """Requires that every client was at work in the event, and logs in at the right line after it."""
        line = "CARRY_FORWARD_" + ("DISCARDED_AT_ROLLOVER" if in_drill else "CARRIED_FORWARD")
        deadline = time.monotonic() + RECOVERY_SECONDS_MAX
        for client, loop in zip(self.clients, loops, strict=True):
            while True:
                done = [it for it in client.logins if it.began > period.ended and not it.failure]
                if len(done) >= LOGINS_AFTER or time.monotonic() > deadline or loop.done():
                    break
                time.sleep(0.1)
            if len(done) < LOGINS_AFTER:
                self.problems.append(f"{period.name}, {client}: only {len(done)} logins afterwards")
            if any(login.carry_forward != line for login in done):
                self.problems.append(f"{period.name}, {client}: a login afterwards was not {line}")
            if period.began and not any(period.overlaps(login) for login in client.logins):
                self.problems.append(f"{period.name}, {client}: no login was under way")

    def drop_responses(self) -> None:
        """One client works at a time, so that it is the one whose response is lost."""

        def drop(wanted: str, method: str) -> None:
            if method == wanted:
                self.dev.control("POST", f"/responses/drop-next?method={method}")

        for method in ("BeginLogin", "VerifyFactor", "Logout"):
            period = Period(f"lost response of {method}", time.time())
            self.periods.append(period)
            for client in self.clients:
                person = client.people.unused.pop()
                failure = client.log_in(partial(drop, method), person).failure
                if method == "VerifyFactor" and not failure:
                    self.problems.append(f"{period.name}, {client}: the retry got a token")
                if method == "BeginLogin" and not failure:
                    # If only one login began, the id that completed it is the lost response's.
                    found = self.dev.run("audit", "list", "--kind=LoginBegun", "--account", person.user_id)
                    if (count := len(found["events"])) != 1:
                        self.problems.append(f"{period.name}, {client}: {count} logins began")
            period.ended = time.time()
            print(f"  {period.name}: {period.ended - period.began:.1f} s", flush=True)

    def verdict(self, login: Login) -> str:
        """Returns one of COLUMNS."""
        if (failure := login.failure) is None:
            return "completed"
        if failure.method == "VerifyFactor" and failure.reason in ("ALREADY_DONE", "CODES_PAUSED"):
            return failure.reason
        spans_drill = any(period.changes_line and period.overlaps(login) for period in self.periods)
        if spans_drill and failure.reason in ENDED_BY_DRILL[failure.method]:
            return "ended by a drill"
        return "failed"

    def failed_logins(self, client: Client) -> list[Login]:
        return [login for login in client.logins if self.verdict(login) == "failed"]

    def describe_failures(self) -> list[str]:
        """Returns a line for each kind of failure of a client in an event, in order of time."""
        times = defaultdict(list)
        for client in self.clients:
            for login in self.failed_logins(client):
                period = [period for period in self.periods if period.began <= login.ended][-1]
                when = "during" if period.overlaps(login) else "after"
                clock = time.strftime("%H:%M:%S", time.gmtime(login.ended))
                times[f"{when} {period.name}, {client}: {login.failure}"].append(clock)
        return sorted(f"{clocks[0]}, {len(clocks)} × {text}" for text, clocks in times.items())

    def report(self) -> bool:
        """Prints the table and every failure. Returns whether there was none."""
        rows: list[tuple[str, ...]] = [("language", "route", *COLUMNS, "slowest call")]
        for client in self.clients:
            counts = Counter(map(self.verdict, client.logins))
            # The first call also waits for the driver to start.
            slowest = max((login.slowest_call for login in client.logins[1:]), default=0)
            rows.append(
                (client.language, client.route, *(str(counts[it]) for it in COLUMNS), f"{slowest:.1f} s")
            )
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        print()
        for row in rows:
            cells = enumerate(zip(row, widths, strict=True))
            print(
                "  ".join(text.ljust(width) if at < 2 else text.rjust(width) for at, (text, width) in cells)
            )
        failed = self.describe_failures()
        for problem in failed + self.problems:
            print(f"FAILED: {problem}")
        return not failed and not self.problems


class Launcher:
    """Starts clients of one dev service."""

    def __init__(self, dev: DevService, built: Path, people: People, haproxy: list[str]):
        self.dev, self.people = dev, people
        callers = [dev.description[caller] for caller in ("front_end", "back_end")]
        self.targets = {
            "six nodes": ["ipv4:///" + ",".join(caller["nodes"]) for caller in callers],
            "balancer": [f"dns:///{caller['address']}" for caller in callers],
            "HAProxy": [f"dns:///{address}" for address in haproxy],
        }
        self.identities = [(caller["certificate"], caller["key"]) for caller in callers]
        self.drivers = driver_commands(built)

    @contextmanager
    def start(self, service_config: str, *routes: str) -> Iterator[Run]:
        settings = [self.dev.description["server_name"], service_config, self.dev.description["ca"]]
        with ExitStack() as stack:
            clients = []
            for language, route in CLIENTS:
                if route in routes and self.targets[route]:
                    command = self.drivers[language] + settings
                    for target, identity in zip(self.targets[route], self.identities, strict=True):
                        command += [target, *identity]
                    clients.append(
                        stack.enter_context(closing(Client(language, route, command, self.people)))
                    )
            yield Run(self.dev, clients)


def fails_with(run: Run, damage: str, status: str, reason: str, *methods: str) -> bool:
    """Whether every client of a control run failed as expected, in each of `methods`."""
    expected = f"{status} {reason}".strip()
    counts = []
    for client in run.clients:
        failures = [login.failure for login in run.failed_logins(client) if login.failure]
        found = [it.method for it in failures if (it.status, it.reason) == (status, reason)]
        if not found or not set(methods) <= set(found):
            print(
                f"FAILED: {damage}, {client} should fail with {expected}, but has {list(map(str, failures))}"
            )
            return False
        counts.append(len(failures))
    logins = sum(len(client.logins) for client in run.clients)
    print(f"ok: {damage}, {sum(counts)} of {logins} logins fail, and every client gets {expected}")
    return True


def controls_fail(launcher: Launcher, folder: Path) -> bool:
    shipped, damaged = Path(launcher.dev.description["service_config"]), folder / "damaged.json"
    print("\ncontrol runs", flush=True)
    config = json.loads(shipped.read_text())
    del config["healthCheckConfig"]
    damaged.write_text(json.dumps(config))
    with launcher.start(str(damaged), "six nodes") as run:
        for client in run.clients * 6:
            client.log_in()
        needs_health = fails_with(run, "without the health name", "FAILED_PRECONDITION", "CENTRE_NOT_SERVING")

    config = json.loads(shipped.read_text())
    for methods in config["methodConfig"]:
        methods.pop("retryPolicy", None)
    damaged.write_text(json.dumps(config))
    with launcher.start(str(damaged), "six nodes", "balancer") as run:
        run.drop_responses()
        dropped = ("BeginLogin", "VerifyFactor", "Logout")
        return fails_with(run, "without the retry policy", "UNAVAILABLE", "", *dropped) and needs_health


def main(built: Path, runs: int) -> bool:
    people = People(PEOPLE, reserved=3 * len(CLIENTS) * (runs + 1))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "people.csv").write_text(people.csv())
        dev = stack.enter_context(running_dev(built / "dev.log", f"--import={folder}/people.csv"))
        print(f"the service's log is {built / 'dev.log'}")
        haproxy = []
        if not shutil.which("haproxy"):
            print("skipped: the client of HAProxy, which is not installed")
        elif "health" not in dev.description:
            print("skipped: the client of HAProxy, because dev names no health listeners")
        else:
            haproxy = stack.enter_context(running_haproxy(dev, folder))
        launcher = Launcher(dev, built, people, haproxy)
        with launcher.start(dev.description["service_config"], *launcher.targets) as run:
            try:
                for number in range(1, runs + 1):
                    print(f"run {number} of {runs}", flush=True)
                    run.play(EVENTS)
                    run.drop_responses()
            except RuntimeError as error:
                run.problems.append(f"the run stopped: {error}")
                return run.report()
            has_passed = run.report()
        return controls_fail(launcher, folder) and has_passed


if __name__ == "__main__":
    # gRPC's own logs of each closed connection would bury the results.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    sys.exit(0 if main(Path(sys.argv[1]), int(sys.argv[2])) else 1)
