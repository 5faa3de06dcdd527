"""Measures what people with an app experience, for `scripts/bench-drill --outages`.

usage: scripts/examples python scripts/lib/outages.py FOLDER LOGINS_PER_SECOND PIDS EVENT...

PIDS has the nodes' process ids, in node order and separated by commas. Logins go through the example
front end's pool, which retries and follows the serving centre. Prints a JSON line for each event.
"""

import asyncio
import itertools
import json
import os
import re
import signal
import sys
import time
import tomllib
from collections import Counter, deque
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc
from shadow_load import CALL_S, channels, next_code, run_drill

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/front_ends"))

from cluster import OPTION, PASSWORD, Cluster, Person
from pool import CallError, Node, Pool, new_request_id
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.token.v1 import token_service_pb2 as token
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub

# People who log in before an event, and whose tokens are checked after it.
RESIDENTS = 12
# The time between a person's turns: the pool has then given up, and the app has a new code.
TURN_S = 50
# An event is over once logins have succeeded for this long.
CALM_S = 3
RECOVERY_S = 120
DRILL_NOTICE_S = 10
DRILL_LENGTH = timedelta(minutes=1)


class People:
    """People who log in one after another, at a fixed rate."""

    def __init__(self, folder: Path, people: list[Person], rate: int):
        profile = tomllib.loads((folder / "profile.toml").read_text())
        nodes, name = profile["node"], profile["server_name"]
        fronts = channels(folder, nodes, name, "front")
        self.pool = Pool([Node(node["centre"], front) for node, front in zip(nodes, fronts, strict=True)])
        self.backs = [TokenServiceStub(back) for back in channels(folder, nodes, name, "back")]
        # Residents take no turns. They would shorten the others' wait, and a code works only once.
        self.waiting, self.residents = deque(people[: rate * TURN_S]), people[rate * TURN_S :]
        self.rate = rate
        self.successes: list[float] = []
        self.refusals: list[float] = []
        self.reasons: Counter[str] = Counter()

    async def log_in(self, person: Person) -> auth.VerifyFactorResponse:
        begin = auth.BeginLoginRequest(
            request_id=new_request_id(),
            user_id=person.user_id,
            option=OPTION,
            password=PASSWORD,
            client_address=person.address,
        )
        pending = await self.pool.call(lambda stub: stub.BeginLogin, begin)
        verify = auth.VerifyFactorRequest(
            request_id=new_request_id(),
            login_id=pending.login_id,
            code=person.app_code(),
            client_address=person.address,
        )
        return await self.pool.call(lambda stub: stub.VerifyFactor, verify, at_most_once=True)

    async def visit(self, person: Person) -> None:
        try:
            await self.log_in(person)
            self.successes.append(time.monotonic())
        except CallError as error:
            self.refusals.append(time.monotonic())
            self.reasons[error.reason or error.code.name] += 1

    async def keep_visiting(self, stop: asyncio.Event) -> None:
        async with asyncio.TaskGroup() as visits:
            while not stop.is_set():
                visits.create_task(self.visit(self.waiting[0]))
                self.waiting.rotate(-1)
                await asyncio.sleep(1 / self.rate)

    async def until_calm(self) -> None:
        since = time.monotonic()
        async with asyncio.timeout(RECOVERY_S):
            while True:
                since = max([since, *self.refusals[-1:]])
                recent = [at for at in self.successes if at > since]
                if recent and recent[-1] - recent[0] >= CALM_S:
                    return
                await asyncio.sleep(0.1)

    async def is_logged_in(self, login: auth.VerifyFactorResponse) -> bool:
        request = token.IntrospectTokenRequest(
            access_token=login.access_token, portal=account.PORTAL_CCMS, scope=login.scopes[0]
        )
        for back in self.backs:
            try:
                return bool((await back.IntrospectToken(request, timeout=CALL_S)).introspection.active)
            except grpc.aio.AioRpcError:
                continue
        sys.exit("no node checks tokens")

    async def experience(self, event: Callable[[], Awaitable[None]]) -> dict[str, object]:
        residents = [self.residents.pop() for _ in range(RESIDENTS)]
        logins = [await self.log_in(person) for person in residents]
        self.successes, self.refusals, self.reasons = [], [], Counter()
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as load:
            load.create_task(self.keep_visiting(stop))
            await self.until_calm()
            await event()
            await self.until_calm()
            stop.set()
        return {
            "pause_s": max(later - earlier for earlier, later in itertools.pairwise(self.successes)),
            "refused": len(self.refusals),
            "reasons": self.reasons,
            "logged_out": sum([not await self.is_logged_in(login) for login in logins]) / RESIDENTS,
        }


class Events:
    """What operators do, and what befalls the nodes. Each public method is one event."""

    def __init__(self, cluster: Cluster, pids: list[int]):
        self.cluster, self.pids = cluster, pids

    async def _run(self, *arguments: str) -> str:
        """Runs a command at the secondary's first node, which no event kills."""
        node = f"--node={len(self.pids) // 2 + 1}"
        command = await asyncio.create_subprocess_exec(
            os.environ["TIDEMARK_BIN"],
            *arguments,
            node,
            cwd=self.cluster.folder,
            env={**os.environ, "TIDEMARK_PROFILE": str(self.cluster.profile)},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output, _ = await asyncio.wait_for(command.communicate(), RECOVERY_S + DRILL_LENGTH.seconds)
        # 6: done, but replication was degraded or the old primary was not fenced.
        if command.returncode not in (0, 6):
            sys.exit(f"tidemark {' '.join(arguments)}:\n{output.decode()}")
        return output.decode()

    async def _both(self, *arguments: str) -> None:
        for operator in ("alice", "bob"):
            await self._run(*arguments, "--reason=bench", "--as", operator)

    async def nothing(self) -> None:
        await asyncio.sleep(CALM_S)

    async def shadow_drill(self) -> None:
        if not await run_drill(self.cluster.folder):
            sys.exit(1)

    async def announced_drill(self) -> None:
        opens = datetime.now(UTC) + timedelta(seconds=DRILL_NOTICE_S + 60)
        opens = opens.replace(second=0, microsecond=0)
        closes = opens + DRILL_LENGTH
        (self.cluster.folder / "drill.toml").write_text(
            f'zone = "UTC"\nalways_open = true\n[[day]]\ndate = {opens:%F}\n[[day.session]]\nid = "announced"\n'
            f'centre = "west"\npurpose = "drill"\nopens = "{opens:%R}"\ncloses = "{closes:%R}"\n'
            f"overnight = {str(closes.day != opens.day).lower()}\n"
        )
        await self._run("calendar", "set", "drill.toml")
        until = f"--until={closes + timedelta(hours=1):%F %R}"
        await self._both("script", "grant", "bench", "announced", "--act=open", "--act=rollover", until)
        await self._run("drill", "start", "announced", "--profile=cluster/scripts/bench.profile.toml")

    async def switchover_and_back(self) -> None:
        for centre in ("west", "east"):
            await self._run("centre", "switchover", "--to", centre, "--confirm", centre, "--reason=bench")
            await asyncio.sleep(CALM_S)

    async def leader_killed(self) -> None:
        leader = re.search(r"(?m)^(\d+) .* main.* leader ", await self._run("status", "--nodes"))
        if not leader:
            sys.exit("no node leads")
        os.kill(self.pids[int(leader[1]) - 1], signal.SIGKILL)

    async def _lose_primary_and_promote(self, loss: str) -> None:
        for pid in self.pids[: len(self.pids) // 2]:
            os.kill(pid, signal.SIGKILL)
        risks = (f"--accept-loss={loss}", "--accept-split-brain")
        await self._both("centre", "promote", "--to=west", "--confirm=west", *risks)

    async def promotion_in_strict_mode(self) -> None:
        policy = await self._run("policy", "show")
        strict = policy.replace('protection = "sync"', 'protection = "strict"')
        (self.cluster.folder / "strict.toml").write_text(strict)
        await self._both("policy", "set", "strict.toml")
        # The mode rules out a loss only once the secondary knows that it is committed.
        await asyncio.sleep(CALM_S)
        await self._lose_primary_and_promote("0")

    async def promotion_in_sync_mode(self) -> None:
        await self._lose_primary_and_promote("unknown")


def main() -> None:
    folder, rate = Path(sys.argv[1]), int(sys.argv[2])
    cluster = Cluster(folder)
    events = Events(cluster, [int(pid) for pid in sys.argv[3].split(",")])
    cluster.addresses["east"] = tomllib.loads(cluster.profile.read_text())["node"][0]["front"]
    names = sys.argv[4:]
    everybody = cluster.add_people(rate * TURN_S + RESIDENTS * len(names), account.CHANNEL_AUTHENTICATOR)

    async def run() -> None:
        # Channels belong to the event loop in which they are created.
        people = People(folder / "cluster", everybody, rate)
        await next_code()
        for name in names:
            result = await people.experience(getattr(events, name))
            print(json.dumps({"event": name.replace("_", " "), **result}), flush=True)

    asyncio.run(run())


if __name__ == "__main__":
    main()
