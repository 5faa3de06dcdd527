"""Clients that log in once, and then keep checking their token: the examples, and a browser per portal."""

import asyncio
import signal
import socket
import ssl
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

from client import OPTION, PASSWORD, SCOPE, STATUS_NAMES, Client, People, Person
from identity_bench.processes import BenchError
from identity_bench.web import Answers, Browser, Connection

from .record import BALANCER, DIRECT, PORTAL, ClientName, append_check, append_event

SERVER_NAME = "login.example.net"
ALL_NODES_NAME = "nodes.example.net"
CALLERS = {7443: "front-ends/web-1", 7444: "back-ends/ccms-1"}
GATEWAYS = ("east-gateway", "west-gateway")
PAUSE_SECONDS = 0.25
# A person reloads a page that hangs.
PAGE_SECONDS_MAX = 4
LOGIN_SECONDS_MAX = 60
RUN_SECONDS_MAX = 2 * 3600


class ExampleClient(Client):
    def begin(self, person: Person) -> None:
        self.person = person
        status, *fields = self._exchange("BeginLogin", person.user_id, OPTION, PASSWORD, person.address)
        if status == "OK":
            code = person.code(int(time.time()))
            status, *fields = self._exchange("VerifyFactor", fields[0], code, person.address)
        if status != "OK":
            raise RuntimeError(f"{self} cannot log in: {' '.join(fields)}")
        self.token = fields[0]

    def check(self) -> str:
        status, *fields = self._exchange("IntrospectToken", self.token, SCOPE)
        if status != "OK":
            return " ".join([STATUS_NAMES.get(status, status), *fields])
        return "" if fields == [self.person.user_id] else "the token is not active"


class ProxyConnection(Connection):
    """A connection to one gateway's nginx. It needs no DNS, so the portal alone decides the time."""

    origin = f"https://{SERVER_NAME}"

    def __init__(self, address: str, tls: ssl.SSLContext) -> None:
        super().__init__(443)
        self.address, self.tls = address, tls

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection(
            self.address, self.port, ssl=self.tls, server_hostname=SERVER_NAME
        )


class PortalClient:
    """Reloads a person's account page, for which the portal checks their token."""

    PAGE = f"{ProxyConnection.origin}/account"

    def __init__(self, address: str, ca: Path) -> None:
        self.address, self.tls = address, ssl.create_default_context(cafile=ca)

    def begin(self, person: Person) -> None:
        self.person, self.browser = person, Browser(person.address)
        asyncio.run(asyncio.wait_for(self.log_in(), LOGIN_SECONDS_MAX))

    async def log_in(self) -> None:
        answers: Answers = {
            "user_id": self.person.user_id,
            "password": PASSWORD,
            "code": lambda: self.person.code(int(time.time())),
        }
        with ProxyConnection(self.address, self.tls) as connection:
            await self.browser.navigate(connection, f"{connection.origin}/", self.PAGE, answers)

    def check(self) -> str:
        try:
            return asyncio.run(asyncio.wait_for(self.load_page(), PAGE_SECONDS_MAX))
        except (BenchError, TimeoutError) as error:
            return str(error) or "timed out"

    async def load_page(self) -> str:
        with ProxyConnection(self.address, self.tls) as connection:
            page = await self.browser.request(connection, self.PAGE)
        is_theirs = page.status == 200 and self.person.user_id in page.text
        return "" if is_theirs else str(page.unexpected("not the person's page"))


def driver_command(language: str, built: Path) -> list[str]:
    if language == "Java":
        classes = f"{built}/java/target/classes:{(built / 'java/target/classpath').read_text()}"
        return ["java", "-XX:TieredStopAtLevel=1", "-cp", classes, "example.Driver"]
    return {
        "Go": [f"{built}/go/bin/driver"],
        "Python": [sys.executable, f"{built}/python/driver.py"],
        "TypeScript": ["node", f"{built}/typescript/dist/src/driver.js"],
    }[language]


def people() -> People:
    """Returns enough people for every client, with the same secrets in each process."""
    everybody = People(16, reserved=0)
    for person in everybody.all:
        person.seed = person.user_id.encode().ljust(20)
    return everybody


def example_clients(languages: list[str]) -> Iterator[tuple[ClientName, str, str]]:
    """Yields each client's name, language and target."""
    for language in languages:
        yield ClientName(BALANCER, language), language, SERVER_NAME
        # grpc-js has no health checks, so it needs the balancer.
        if language != "TypeScript":
            yield ClientName(DIRECT, language), language, ALL_NODES_NAME
    # Behind the shared name, a working balancer would hide a dead one.
    for gateway in GATEWAYS:
        yield ClientName(BALANCER, gateway), "Python", f"{gateway}.example.net"


def keep_checking(client: ExampleClient | PortalClient, name: ClientName, record: Path) -> None:
    try:
        while True:
            append_check(record, name, client.check())
            time.sleep(PAUSE_SECONDS)
    except (RuntimeError, BrokenPipeError) as error:
        append_check(record, name, f"the client has stopped: {error}")


def run_clients(folder: Path, record: Path, languages: list[str]) -> None:
    """Runs until SIGTERM. `folder` has the built `examples`, their service config, and the `cluster`."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    everybody = people()
    ca = folder / "cluster/ca/peer.pem"
    with ExitStack() as stack:
        clients: dict[ClientName, ExampleClient | PortalClient] = {
            ClientName(PORTAL, gateway): PortalClient(socket.gethostbyname(gateway), ca)
            for gateway in GATEWAYS
        }
        for name, language, host in example_clients(languages):
            command = driver_command(language, folder / "examples")
            command += [SERVER_NAME, f"{folder}/service-config.json", str(ca)]
            for port, caller in CALLERS.items():
                files = [f"{folder}/cluster/{caller}.{kind}" for kind in ("pem", "key")]
                command += [f"dns:///{host}:{port}", *files]
            example = ExampleClient(language, name.route, command, everybody)
            clients[name] = stack.enter_context(closing(example))
        for name, client in clients.items():
            client.begin(everybody.take())
            append_check(record, name, client.check())
        for name, client in clients.items():
            threading.Thread(target=keep_checking, args=(client, name, record), daemon=True).start()
        append_event(record, "logged in")
        time.sleep(RUN_SECONDS_MAX)
