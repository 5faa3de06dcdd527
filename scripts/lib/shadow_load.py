"""Runs shadow drills under load, for `scripts/bench-drill --shadow`, which prepares the cluster.

usage: scripts/examples python scripts/lib/shadow_load.py FOLDER DRILLS LOGINS_PER_SECOND

Calls start at fixed rates, so a stall does not thin out the samples. None is retried, so every
refusal counts.
"""

import asyncio
import itertools
import math
import os
import secrets
import statistics
import sys
import time
import tomllib
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

import grpc

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/front_ends"))

from cluster import OPTION, PASSWORD, TOTP_STEP_SECONDS, Cluster, Person
from pool import CallError, new_request_id
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from tidemark.token.v1 import token_service_pb2 as token
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub

LOGIN, CHECK, CHANGE = "login", "token check", "password change"
CALLS_PER_LOGIN = {LOGIN: 1, CHECK: 12, CHANGE: 0.5}
IDENTITIES = {"front": "front-ends/web-1", "back": "back-ends/ccms-1"}
CALL_S = 10
DRILL_S = 900
WARM_UP_S = 5
# The time between a person's turns. Their last call has then ended, and a visitor's app has a new code.
RESIDENT_TURN_S = CALL_S + 5
VISITOR_TURN_S = RESIDENT_TURN_S + TOTP_STEP_SECONDS


@dataclass
class User:
    """A person, with the last password and token that the cluster acknowledged."""

    person: Person
    password: str = PASSWORD
    token: str = ""
    scope: str = ""
    # The new password of a change that failed, and may have been applied all the same.
    unacknowledged: str = ""


@dataclass
class Round:
    """The latencies, in milliseconds, of the successful calls that started in one period."""

    name: str
    latencies: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))


def reason(error: grpc.aio.AioRpcError) -> str:
    details = (error.trailing_metadata() or grpc.aio.Metadata()).get("grpc-status-details-bin")
    encoded = details if isinstance(details, bytes) else b""
    return CallError(error.code(), "", encoded, sent=True).reason or error.code().name


def channels(folder: Path, nodes: list[dict[str, str]], name: str, listener: str) -> list[grpc.aio.Channel]:
    files = ("ca/peer.pem", f"{IDENTITIES[listener]}.key", f"{IDENTITIES[listener]}.pem")
    tls = grpc.ssl_channel_credentials(*((folder / file).read_bytes() for file in files))
    options = [("grpc.ssl_target_name_override", name)]
    return [grpc.aio.secure_channel(node[listener], tls, options) for node in nodes]


class Clients:
    """A front end and a back end, which call the primary's nodes in turn."""

    def __init__(self, folder: Path, nodes: list[dict[str, str]], server_name: str, rate: int):
        fronts, backs = (channels(folder, nodes, server_name, listener) for listener in IDENTITIES)
        self.fronts = itertools.cycle([AuthServiceStub(front) for front in fronts])
        self.backs = itertools.cycle([TokenServiceStub(back) for back in backs])
        self.rate = rate
        self.round = Round("the set-up")
        self.errors: Counter[str] = Counter()
        self.ended_tokens: set[str] = set()

    async def log_in(self, user: User) -> None:
        front, person = next(self.fronts), user.person
        begin = auth.BeginLoginRequest(
            request_id=new_request_id(),
            user_id=person.user_id,
            option=OPTION,
            password=user.password,
            client_address=person.address,
        )
        pending = await front.BeginLogin(begin, timeout=CALL_S)
        verify = auth.VerifyFactorRequest(
            request_id=new_request_id(),
            login_id=pending.login_id,
            code=person.app_code(),
            client_address=person.address,
        )
        login = await front.VerifyFactor(verify, timeout=CALL_S)
        user.token, user.scope = login.access_token, login.scopes[0]

    async def check_token(self, user: User) -> None:
        request = token.IntrospectTokenRequest(
            access_token=user.token, portal=account.PORTAL_CCMS, scope=user.scope, activity=True
        )
        response = await next(self.backs).IntrospectToken(request, timeout=CALL_S)
        if not response.introspection.active:
            self.ended_tokens.add(request.access_token)

    async def change_password(self, user: User) -> None:
        """Presents the last acknowledged password, so it fails if the previous change was lost."""
        user.unacknowledged = user.unacknowledged or secrets.token_urlsafe(18)
        request = auth.ChangePasswordRequest(
            request_id=new_request_id(),
            current_password=user.password,
            new_password=user.unacknowledged,
            reason=account.CHANGE_REASON_ROUTINE,
            client_address=user.person.address,
        )
        bearer = (("authorization", f"Bearer {user.token}"),)
        await next(self.fronts).ChangePassword(request, timeout=CALL_S, metadata=bearer)
        user.password, user.unacknowledged = user.unacknowledged, ""

    async def record(self, kind: str, call: Awaitable[None]) -> None:
        current, began = self.round, time.monotonic()
        try:
            await call
        except grpc.aio.AioRpcError as error:
            self.errors[f"{kind} in {current.name}: {reason(error)}"] += 1
        else:
            current.latencies[kind].append((time.monotonic() - began) * 1000)

    async def repeat(
        self, kind: str, call: Callable[[User], Awaitable[None]], users: list[User], stop: asyncio.Event
    ) -> None:
        """Starts calls at the kind's rate until `stop` is set, then waits for them."""
        async with asyncio.TaskGroup() as calls:
            for user in itertools.cycle(users):
                if stop.is_set():
                    return
                if kind == LOGIN or user.token:
                    calls.create_task(self.record(kind, call(user)))
                await asyncio.sleep(1 / (self.rate * CALLS_PER_LOGIN[kind]))

    async def password_was_lost(self, user: User) -> bool:
        for password in filter(None, (user.password, user.unacknowledged)):
            try:
                await self.log_in(User(user.person, password))
                return False
            except grpc.aio.AioRpcError as error:
                if reason(error) != "CREDENTIALS_REJECTED":
                    self.errors[f"{LOGIN} in {self.round.name}: {reason(error)}"] += 1
                    return False
        return True


async def run_drill(folder: Path) -> bool:
    """Returns whether the drill passed. Prints the runner's output if it did not."""
    command = ["drill", "start", "--kind=shadow", "--require-canary", f"--settle={DRILL_S}s"]
    with (folder / "drill.log").open("w+") as log:
        runner = await asyncio.create_subprocess_exec(
            os.environ["TIDEMARK_BIN"],
            *command,
            "--profile=cluster/scripts/bench.profile.toml",
            cwd=folder,
            stdout=log,
            stderr=log,
        )
        try:
            await asyncio.wait_for(runner.wait(), DRILL_S)
        except TimeoutError:
            print(f"the drill did not end within {DRILL_S} s", file=sys.stderr)
        finally:
            if runner.returncode is None:
                runner.kill()
        if status := await runner.wait():
            log.seek(0)
            print(f"{log.read()}the drill exited with {status}", file=sys.stderr)
    return status == 0


async def alternate(clients: Clients, folder: Path, drills: int) -> list[tuple[Round, Round]]:
    """Returns each passed drill with the equally long round after it. Stops at a failed drill."""
    pairs = []
    for number in range(1, drills + 1):
        drill, quiet = Round(f"drill {number}"), Round(f"the round after drill {number}")
        clients.round, began = drill, time.monotonic()
        if not await run_drill(folder):
            break
        clients.round, seconds = quiet, time.monotonic() - began
        print(f"  drill {number} passed in {seconds:.1f} s", file=sys.stderr)
        await asyncio.sleep(seconds)
        pairs.append((drill, quiet))
    return pairs


def print_latencies(pairs: list[tuple[Round, Round]]) -> None:
    row = "{:<15}  {:<13}  {:<15}  {:<17}  {:<5}  {}".format
    print("Each pair of figures is with a drill, then without.")
    print(row("CALL", "CALLS", "MEDIAN MS", "SLOWEST MS", "RATIO", "RANGE"))
    for kind in CALLS_PER_LOGIN:
        samples = [(drill.latencies[kind], quiet.latencies[kind]) for drill, quiet in pairs]
        ratios = [statistics.median(a) / statistics.median(b) for a, b in samples if a and b]
        if not ratios:
            print(f"{kind:<15}  not measured")
            continue
        sides = [list(itertools.chain(*side)) for side in zip(*samples, strict=True)]
        print(
            row(
                kind,
                ", ".join(str(len(side)) for side in sides),
                ", ".join(f"{statistics.median(side):.1f}" for side in sides),
                ", ".join(f"{max(side):.0f}" for side in sides),
                f"{statistics.median(ratios):.2f}",
                f"{min(ratios):.2f} to {max(ratios):.2f}",
            )
        )
    print(f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")


async def next_code() -> None:
    await asyncio.sleep(-time.time() % TOTP_STEP_SECONDS + 0.1)


async def measure(clients: Clients, folder: Path, people: list[Person], drills: int) -> bool:
    """Prints the result, and returns whether the drills passed and no client was harmed."""
    users = [User(person) for person in people]
    # A password change ends the account's other tokens. So residents log in once, before the first
    # drill, and change passwords with that token. Visitors log in again and again.
    first_resident = clients.rate * VISITOR_TURN_S
    visitors, residents = users[:first_resident], users[first_resident:]
    await next_code()
    for user in residents:
        await clients.record(LOGIN, clients.log_in(user))

    stop = asyncio.Event()
    async with asyncio.TaskGroup() as load:
        load.create_task(clients.repeat(LOGIN, clients.log_in, visitors, stop))
        load.create_task(clients.repeat(CHANGE, clients.change_password, residents, stop))
        # Half of the checks are of the residents' tokens.
        holders = [user for pair in zip(visitors, itertools.cycle(residents)) for user in pair]
        load.create_task(clients.repeat(CHECK, clients.check_token, holders, stop))
        await asyncio.sleep(WARM_UP_S)
        pairs = await alternate(clients, folder, drills)
        stop.set()

    clients.round = Round("the final check")
    for user in users:
        if user.token:
            await clients.record(CHECK, clients.check_token(user))
    await next_code()
    lost = sum([await clients.password_was_lost(user) for user in residents])

    errors, logouts = clients.errors.total(), len(clients.ended_tokens)
    passed = len(pairs) == drills and errors == logouts == lost == 0
    print(
        f"{'PASS' if passed else 'FAIL'}: {len(pairs)} of {drills} shadow drills passed; "
        f"errors {errors}, logouts {logouts}, lost changes {lost}"
    )
    for error, count in clients.errors.items():
        print(f"  {count} x {error}")
    print_latencies(pairs)
    return passed


def main() -> int:
    folder, drills, rate = Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
    cluster = Cluster(folder)
    profile = tomllib.loads(cluster.profile.read_text())
    nodes = [node for node in profile["node"] if node["centre"] == "east"]
    cluster.addresses["east"] = nodes[0]["front"]
    count = rate * VISITOR_TURN_S + math.ceil(rate * CALLS_PER_LOGIN[CHANGE] * RESIDENT_TURN_S)
    print(f"  setting up 2FA for {count} more accounts", file=sys.stderr)
    people = cluster.add_people(count, account.CHANNEL_AUTHENTICATOR)

    async def run() -> bool:
        # Channels belong to the event loop in which they are created.
        clients = Clients(folder / "cluster", nodes, profile["server_name"], rate)
        return await measure(clients, folder, people, drills)

    return 0 if asyncio.run(run()) else 1


if __name__ == "__main__":
    sys.exit(main())
