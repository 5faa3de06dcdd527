"""A temporary cluster with one node per centre, for the examples' tests and the portal benchmarks."""

import asyncio
import base64
import hashlib
import os
import re
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import grpc
from local_cluster import LocalCluster, serve_arguments
from mailed import codes_in
from pool import Node, Pool, new_request_id
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from totp import CODE_STEP_SECONDS, code_step, decode_seed, one_time_code

ALWAYS_OPEN = ("--always-open",)
OPTION = "ccms-otp-online"
PASSWORD = "lanterns on the breakwater"
CARD_PASSWORD = "buoys along the fairway"
SET_UP_CONCURRENCY = 2 * (os.cpu_count() or 1)
TOTP_STEP_SECONDS = CODE_STEP_SECONDS
WAIT_SECONDS = 60


def wait_for[T](what: str, poll: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WAIT_SECONDS
    while not (found := poll()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"no {what} after {WAIT_SECONDS} s")
        time.sleep(0.05)
    return found


@dataclass
class Person:
    user_id: str
    address: str
    seed: bytes = b""
    portal: account.Portal.ValueType = account.PORTAL_CCMS

    @property
    def email(self) -> str:
        return f"{self.user_id.lower()}@harbour.example"

    def app_code(self) -> str:
        return one_time_code(self.seed, code_step())


class Cluster(LocalCluster):
    """Runs TIDEMARK_BIN. The nodes' ports start at TIDEMARK_PORT plus `port_offset`."""

    def __init__(self, folder: Path, port_offset: int = 0):
        binary = os.environ["TIDEMARK_BIN"]
        super().__init__(folder, os.path.abspath(shutil.which(binary) or binary))
        self.port_offset = port_offset
        self.ca = folder / "cluster/ca/peer.pem"
        self.cert = folder / "cluster/front-ends/web-1.pem"
        self.key = folder / "cluster/front-ends/web-1.key"
        self.profile = folder / "cluster/profile.toml"
        self.addresses: dict[str, str] = {}
        self._mail_lock = threading.Lock()
        self._codes: dict[str, str] = {}

    def create(self, calendar: Iterable[str] = ALWAYS_OPEN) -> None:
        # A loopback address per process lets several checkouts run at once.
        host = f"127.79.{os.getpid() // 250 % 250}.{os.getpid() % 250 + 1}"
        port = str(int(os.environ.get("TIDEMARK_PORT", "7510")) + self.port_offset)
        self.run("init", "--dir=cluster", "--nodes=1", *calendar, "--host", host, "--port", port)
        for node, centre in enumerate(("east", "west"), start=1):
            self.addresses[centre] = self.spawn(centre, r"front ([\d.:]+)", *serve_arguments(str(node)))
        for node in (1, 2):
            wait_for(f"healthy status at node {node}", partial(self.is_healthy, node))

    def is_healthy(self, node: int) -> bool:
        try:
            self.run("status", f"--node={node}", "--timeout=2s")
        except RuntimeError:
            return False
        return True

    def run(self, *args: str) -> str:
        """Runs a command as an operator, and returns its stdout."""
        done = self.execute(*args, timeout=WAIT_SECONDS)
        if done.returncode != 0:
            raise RuntimeError(f"tidemark {' '.join(args)} failed:\n{done.stdout}{done.stderr}")
        return done.stdout

    def spawn(self, name: str, ready: str, *args: str) -> str:
        """Starts a server, and returns the address that the pattern `ready` finds in its log."""
        log, process = self.log(name), self.launch(name, self.binary, *args)

        def address() -> re.Match[str] | None:
            if process.poll() is not None:
                raise RuntimeError(f"{name} did not start:\n{log.read_text()}")
            return re.search(f"{ready}.*\n", log.read_text())

        return wait_for(f"address in {log}", address)[1]

    def east_channel(self) -> grpc.aio.Channel:
        tls = grpc.ssl_channel_credentials(
            self.ca.read_bytes(), self.key.read_bytes(), self.cert.read_bytes()
        )
        options = [("grpc.ssl_target_name_override", "www.ccass.com")]
        return grpc.aio.secure_channel(self.addresses["east"], tls, options)

    def mailed_code(self, person: Person) -> str:
        """Waits for the next code that is mailed to the person."""

        def code() -> str | None:
            with self._mail_lock:
                for path in self.folder.glob("cluster/nodes/*/data/outbox/*.eml"):
                    self._codes |= codes_in(path.read_bytes())
                    path.unlink()
                return self._codes.pop(person.email, None)

        return wait_for(f"mail to {person.email}", code)

    def add_people(self, count: int, channel: account.Channel.ValueType) -> list[Person]:
        """Imports users and sets up 2FA for them. Call it once."""
        # Each has an address of their own (RFC 2544), so that no rate limit applies.
        people = [Person(f"C1U{n:06}", f"198.18.{n // 250}.{n % 250 + 1}") for n in range(count)]
        self.add_firm(people, channel)
        return people

    def add_firm(
        self, people: list[Person], channel: account.Channel.ValueType, other_rows: Iterable[str] = ()
    ) -> None:
        """Imports firm C1, and sets up 2FA for `people`. `other_rows` are more lines for the import."""
        digest = hashlib.pbkdf2_hmac("sha256", CARD_PASSWORD.encode(), b"saltsaltsaltsalt", 1000)
        card_hash = f"pbkdf2_sha256$1000$saltsaltsaltsalt${base64.b64encode(digest).decode()}"
        classes = {account.PORTAL_CCMS: "user", account.PORTAL_DMS: "da"}
        rows = [
            f"C1,{p.user_id},{classes[p.portal]},Somebody,{p.email},K{p.user_id},{card_hash}\n"
            for p in people
        ]
        rows.extend(other_rows)
        header = "participant,id,class,name,email,card,card_password_phc\n"
        (self.folder / "accounts.csv").write_text(header + "".join(rows))
        (self.folder / "firms.csv").write_text("participant,name\nC1,Harbour Securities\n")
        for operator in ("alice", "bob"):
            self.run("account", "import", "accounts.csv", "--participants=firms.csv", "--as", operator)

        asyncio.run(self._set_up_all(people, channel))

    async def _set_up_all(self, people: list[Person], channel: account.Channel.ValueType) -> None:
        waiting = iter(people)

        async def client(pool: Pool) -> None:
            for person in waiting:
                await self._set_up(pool, person, channel)

        async with self.east_channel() as east:
            pool = Pool([Node("east", east)])
            await asyncio.gather(*(client(pool) for _ in range(SET_UP_CONCURRENCY)))

    async def _set_up(self, pool: Pool, person: Person, channel: account.Channel.ValueType) -> None:
        activate = auth.RequestActivationRequest(
            request_id=new_request_id(),
            user_id=person.user_id,
            portal=person.portal,
            client_address=person.address,
        )
        await pool.call(lambda stub: stub.RequestActivation, activate)
        begin = auth.BeginInitiationRequest(
            request_id=new_request_id(),
            user_id=person.user_id,
            portal=person.portal,
            activation_code=await asyncio.to_thread(self.mailed_code, person),
            card_password=CARD_PASSWORD,
            channel=channel,
            client_address=person.address,
        )
        begun = await pool.call(lambda stub: stub.BeginInitiation, begin, at_most_once=True)
        secret = begun.authenticator.secret_base32
        person.seed = decode_seed(secret)
        confirm = auth.ConfirmInitiationRequest(
            request_id=new_request_id(),
            initiation_id=begun.initiation_id,
            code=person.app_code() if secret else await asyncio.to_thread(self.mailed_code, person),
            new_password=PASSWORD,
            client_address=person.address,
        )
        await pool.call(lambda stub: stub.ConfirmInitiation, confirm, at_most_once=True)


@contextmanager
def running_cluster(port_offset: int = 0, calendar: Iterable[str] = ALWAYS_OPEN) -> Iterator[Cluster]:
    """Starts a cluster, with `calendar` as flags of `init`. Its folder is kept if the block raises."""
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="tidemark-")), port_offset)
    try:
        # Without a handler, SIGTERM would leave the servers running.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        cluster.create(calendar)
        yield cluster
    except BaseException:
        print(f"the logs are in {cluster.folder}", file=sys.stderr)
        raise
    finally:
        cluster.close()
    shutil.rmtree(cluster.folder)
