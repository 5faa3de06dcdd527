"""A cluster with a witness and a portal in the namespaces of `scripts/netns`, and its clients."""

import asyncio
import itertools
import json
import os
import re
import signal
import sys
import time
import tomllib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import grpc
from identity_bench.load import Load, Login, expect
from identity_bench.processes import BenchError
from identity_bench.tidemark import Tidemark
from identity_bench.web import ORIGIN, Connection, Response
from shadow_load import User, channels, reason
from totp import code_step, one_time_code

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/front_ends"))

from cluster import OPTION, PASSWORD, TOTP_STEP_SECONDS, Cluster, Person
from pool import CallError, new_request_id
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from tidemark.token.v1 import token_service_pb2 as token
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub

SCRIPTS = Path(__file__).resolve().parents[1]
PRIMARY, SECONDARY = (1, 2, 3), (4, 5, 6)
# Every namespace has its own ports.
PORT = 7010
# Three residents, three visitors, and a resident and a visitor of the portal.
PEOPLE = 8
CALL_S = 5
PROBE_CALL_S = 1
RETRY_S = 0.2
WAIT_S = 60
NEW_PASSWORD = "beacons past the headland"
LAST_PASSWORD = "gulls above the slipway"
FAILURES = (BenchError, CallError, grpc.aio.AioRpcError, TimeoutError)


async def until(name: str, call: Callable[..., Awaitable[object]], *arguments: object) -> float:
    """Repeats a call until it succeeds, and returns the time of that."""
    deadline = time.monotonic() + WAIT_S
    while True:
        try:
            await call(*arguments)
            return time.monotonic()
        except FAILURES as error:
            if time.monotonic() > deadline:
                cause = reason(error) if isinstance(error, grpc.aio.AioRpcError) else error
                raise BenchError(f"waited {WAIT_S} s for {name}: {cause}") from None
        await asyncio.sleep(RETRY_S)


class PromptPerson(Person):
    """Sets up the app with the previous code, so that a login need not wait for a new one."""

    is_set_up = False

    def app_code(self) -> str:
        if self.is_set_up:
            return super().app_code()
        self.is_set_up = True
        # The code must not be two steps old when it arrives.
        if (left := -time.time() % TOTP_STEP_SECONDS) < 2:
            time.sleep(left + 0.01)
        return one_time_code(self.seed, code_step() - 1)


class Site(Tidemark):
    """Six nodes and a witness, run by `scripts/cluster`, and the portal."""

    def __init__(self, folder: Path, witness_host: str):
        super().__init__(folder, PORT, PEOPLE, Path(os.environ["TIDEMARK_BIN"]))
        self.witness_host = witness_host
        self.cluster = folder / "cluster"
        self.env = os.environ | {
            "TIDEMARK_CLUSTER": str(self.cluster),
            "TIDEMARK_PROFILE": str(self.cluster / "profile.toml"),
        }
        self.users = [User(PromptPerson(person.user_id, person.address)) for person in self.people]

    def initialise(self) -> None:
        self.command(
            *("init", "--dir=cluster", "--always-open", "--host", os.environ["TIDEMARK_HOSTS"]),
            *("--witness=automatic", f"--witness-address={self.witness_host}:{PORT}"),
        )

    async def launch(self) -> None:
        await self.script("netns", "heal")
        await self.script("cluster", "start")
        self.servers.start("portal", self.binary, "portal", "--config=portal.toml")

    async def add_people(self) -> None:
        cluster = Cluster(self.folder)
        cluster.addresses["east"] = tomllib.loads(cluster.profile.read_text())["node"][0]["front"]
        people = [user.person for user in self.users]
        await asyncio.to_thread(cluster.add_firm, people, account.CHANNEL_AUTHENTICATOR)
        for at_portal, person in zip(self.people, people, strict=True):
            at_portal.seed = person.seed

    async def execute(self, *command: object, accepted: tuple[int, ...] = (0,)) -> str:
        words, pipe = [str(word) for word in command], asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *words, env=self.env, stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe
        )
        try:
            stdout, stderr = await asyncio.wait_for(process.communicate(), 2 * WAIT_S)
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
        if process.returncode not in accepted:
            output = (stdout + stderr).decode()[-2000:]
            raise BenchError(f"{' '.join(words)} exited with {process.returncode}: {output}")
        return stdout.decode()

    async def script(self, name: str, *arguments: object) -> None:
        await self.execute(SCRIPTS / name, *arguments)

    async def tidemark(self, node: int, *arguments: str, accepted: tuple[int, ...] = (0,)) -> str:
        # `--all-nodes` excludes `--node`.
        target = [] if "--all-nodes" in arguments else [f"--node={node}"]
        return await self.execute(self.binary, *arguments, *target, "--output=json", accepted=accepted)

    async def audit_kinds(self, node: int) -> Counter[str]:
        """Counts the promotions, and the times that replication degraded and recovered."""
        kinds = [f"--kind={kind}" for kind in ("Promoted", "ProtectionDegraded", "ProtectionRecovered")]
        listed = await self.tidemark(node, "audit", "list", "--limit=100000", *kinds)
        return Counter(event["kind"] for event in json.loads(listed)["events"])

    async def check_ready(self, node: int) -> None:
        status = json.loads(await self.tidemark(node, "status", "--timeout=2s", accepted=(0, 6)))
        witness = status.get("witness") or {}
        if witness.get("grant") != "none" or witness.get("automatic_blocker") or witness.get("problem"):
            raise BenchError(f"node {node} reports {witness}, {status['reasons']}")

    async def until_ready(self) -> None:
        """Waits until each node of the secondary would take part in an automatic promotion."""
        for node in SECONDARY:
            await until("readiness for a promotion", self.check_ready, node)

    def kill(self, *members: object) -> None:
        for member in members:
            file = self.cluster / f"run/{member}.pid"
            with suppress(FileNotFoundError, ProcessLookupError):
                pid = int(file.read_text())
                # The id of a process that has ended may be another program's by now.
                if str(self.cluster) in Path(f"/proc/{pid}/cmdline").read_text():
                    os.kill(pid, signal.SIGKILL)

    def stop(self) -> None:
        self.kill("witness", *SECONDARY, *PRIMARY)
        self.servers.close()


class Application(Load):
    """The OpenID Connect client, which keeps its last refresh token."""

    refresh_token = ""

    async def call(self, connection: Connection, endpoint: str, form: dict[str, str]) -> Response:
        response = await super().call(connection, endpoint, form)
        if endpoint == "token" and response.status == 200:
            self.refresh_token = response.json().get("refresh_token", self.refresh_token)
        return response


class Clients:
    """Front ends, back ends, an operator and an application, with their own record of the results."""

    resident: Login

    def __init__(self, site: Site):
        self.site = site
        profile = tomllib.loads((site.cluster / "profile.toml").read_text())
        nodes, name = profile["node"], profile["server_name"]
        self.fronts = [AuthServiceStub(one) for one in channels(site.cluster, nodes, name, "front")]
        self.backs = [TokenServiceStub(one) for one in channels(site.cluster, nodes, name, "back")]
        self.holder, self.changer, self.leaver = site.users[:3]
        self.visitors = site.users[3:6]
        self.application, self.visited_application = Application(site), Application(site)
        # The participants whose creation was acknowledged.
        self.written: set[str] = set()
        # When each confirmed token check of `working` began, and when each other one failed.
        self.confirmed: list[float] = []
        self.refused: list[float] = []
        self.ended = 0

    async def log_in(self, node: int, user: User) -> None:
        front, person = self.fronts[node - 1], user.person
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

    async def visit(self, node: int) -> None:
        await self.log_in(node, self.visitors[node % len(self.visitors)])

    async def visit_portal(self) -> None:
        with Connection(self.site.http_port) as connection:
            await self.visited_application.log_in_as(connection, self.site.people[-1])

    async def log_in_residents(self) -> None:
        for node, user in zip(PRIMARY, (self.holder, self.changer, self.leaver), strict=True):
            await self.log_in(node, user)
        for application in (self.application, self.visited_application):
            await until("the provider's keys", application.discover)
        with Connection(self.site.http_port) as connection:
            self.resident = await self.application.log_in_as(connection, self.site.people[-2])
        await self.open_page()
        await self.userinfo()

    async def is_active(self, node: int, user: User, seconds: float = CALL_S, local: bool = False) -> bool:
        request = token.IntrospectTokenRequest(
            access_token=user.token,
            portal=account.PORTAL_CCMS,
            scope=user.scope,
            activity=not local,
            freshness=token.FRESHNESS_LOCAL if local else token.FRESHNESS_UNSPECIFIED,
        )
        response = await self.backs[node - 1].IntrospectToken(request, timeout=seconds)
        return bool(response.introspection.active)

    async def confirm(self, node: int) -> None:
        if not await self.is_active(node, self.holder):
            raise BenchError("the token has ended")

    async def open_page(self) -> None:
        with Connection(self.site.http_port) as connection:
            page = await self.resident.browser.request(connection, f"{ORIGIN}/account")
        if page.status != 200 or self.resident.person.user_id not in page.text:
            raise page.unexpected("not the person's own page")

    async def userinfo(self) -> None:
        bearer = {"Authorization": f"Bearer {self.resident.access_token}"}
        with Connection(self.site.http_port) as connection:
            response = await connection.request(self.application.endpoints["userinfo_endpoint"], bearer)
        expect("userinfo", response.json(), sub=self.resident.subject)

    async def refresh(self) -> None:
        form = {"grant_type": "refresh_token", "refresh_token": self.application.refresh_token}
        with Connection(self.site.http_port) as connection:
            tokens = (await self.application.call(connection, "token", form)).json()
        self.resident.access_token = tokens["access_token"]

    async def change_password(self, node: int, current: str, new: str) -> bool:
        """Returns whether `current` was the password."""
        change = auth.ChangePasswordRequest(
            request_id=new_request_id(),
            current_password=current,
            new_password=new,
            reason=account.CHANGE_REASON_ROUTINE,
            client_address=self.changer.person.address,
        )
        try:
            await self.fronts[node - 1].ChangePassword(
                change, timeout=CALL_S, metadata=bearer_of(self.changer)
            )
        except grpc.aio.AioRpcError as error:
            if reason(error) != "CREDENTIALS_REJECTED":
                raise
            return False
        return True

    async def make_last_changes(self) -> None:
        """Changes a password and logs a person out."""
        if not await self.change_password(PRIMARY[0], PASSWORD, NEW_PASSWORD):
            raise BenchError("the first password was refused")
        logout = auth.LogoutRequest(request_id=new_request_id(), client_address=self.leaver.person.address)
        await self.fronts[0].Logout(logout, timeout=CALL_S, metadata=bearer_of(self.leaver))

    async def write(self, nodes: tuple[int, ...], pause_s: float) -> None:
        for number, node in enumerate(itertools.cycle(nodes)):
            name = f"W{number:05}"
            with suppress(BenchError):
                await self.site.tidemark(node, "participant", "create", name, "A firm", "--timeout=2s")
                self.written.add(name)
            await asyncio.sleep(pause_s)

    async def probe(self, node: int, pause_s: float) -> None:
        for local in itertools.cycle((False, True)):
            began = time.monotonic()
            try:
                if await self.is_active(node, self.holder, PROBE_CALL_S, local):
                    self.confirmed.append(began)
                elif not local:
                    self.ended += 1
            except grpc.aio.AioRpcError:
                self.refused.append(time.monotonic())
            await asyncio.sleep(pause_s)

    async def browse(self) -> None:
        while True:
            for call in (self.open_page, self.refresh, self.userinfo, self.keep_alive):
                with suppress(*FAILURES):
                    await call()
                await asyncio.sleep(2)

    async def keep_alive(self) -> None:
        for user in (self.changer, self.leaver):
            await self.is_active(PRIMARY[0], user)

    @asynccontextmanager
    async def working(
        self, nodes: tuple[int, ...], pause_s: float, with_portal: bool = False
    ) -> AsyncIterator[None]:
        """Writes and checks a token at these nodes for as long as the block runs."""
        work = [self.write(nodes, pause_s), *(self.probe(node, pause_s) for node in nodes)]
        tasks = [asyncio.create_task(one) for one in work + ([self.browse()] if with_portal else [])]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            for task in tasks:
                with suppress(asyncio.CancelledError):
                    await task

    async def have_worked(self) -> None:
        if len(self.written) < len(PRIMARY) or not self.confirmed:
            raise BenchError(f"{len(self.written)} writes and {len(self.confirmed)} token checks succeeded")

    async def verify_record(self, node: int) -> None:
        """Fails if a write was lost or a token has ended. One of each is planted, and must be found."""
        await self.have_worked()
        listed = set(re.findall(r"\bW\d{5}\b", await self.site.tidemark(node, "participant", "list")))
        if (lost := (self.written | {"W99999"}) - listed) != {"W99999"}:
            raise BenchError(f"acknowledged writes were lost: {sorted(lost - {'W99999'})}")
        users = (self.holder, self.changer, self.leaver)
        ended = [user.person.user_id for user in users if not await self.is_active(node, user)]
        if self.ended or ended != [self.leaver.person.user_id]:
            raise BenchError(
                f"only {self.leaver.person.user_id} logged out, but the ended tokens are {ended}, "
                f"and {self.ended} checks found {self.holder.person.user_id}'s inactive"
            )
        accepted = [await self.change_password(node, one, LAST_PASSWORD) for one in (PASSWORD, NEW_PASSWORD)]
        if accepted != [False, True]:
            raise BenchError("the change of a password was lost")
        for call in (self.open_page, self.refresh, self.userinfo):
            await until("the portal", call)

    def summary(self) -> str:
        return f"{len(self.written) + 2} writes kept, {len(self.confirmed)} token checks at the primary"


def bearer_of(user: User) -> tuple[tuple[str, str]]:
    return (("authorization", f"Bearer {user.token}"),)
