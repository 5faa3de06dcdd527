"""tidemark: one node and the portal."""

import asyncio
import base64
import hashlib
import json
import os
import re
import time
from functools import partial
from pathlib import Path

from local_cluster import serve_arguments
from mailed import codes_in
from totp import decode_seed

from .processes import BenchError, run
from .provider import CLIENT_ID, PASSWORD, REDIRECT_URI, Person, Provider
from .web import ORIGIN, Answers, Browser, Connection, Response

CARD_PASSWORD = "buoys along the fairway"
SET_UP_CLIENTS = 8
MAIL_SECONDS_MAX = 30


class Tidemark(Provider):
    """The node has four ports from `port`, and the portal has the fifth."""

    name = "tidemark"
    issuer = ORIGIN

    def __init__(self, folder: Path, port: int, people: int, binary: Path) -> None:
        super().__init__(folder, port + 4, people)
        self.binary, self.node_port = binary, port
        self.mailed_codes: dict[str, str] = {}

    def command(self, *arguments: object) -> str:
        env = os.environ | {"TIDEMARK_PROFILE": "cluster/profile.toml"}
        return run(self.binary, *arguments, cwd=self.folder, env=env)

    def approve(self, *arguments: object) -> str:
        """Runs a command as both operators, and returns the second one's output."""
        self.command(*arguments, "--as=alice")
        return self.command(*arguments, "--as=bob")

    async def set_up(self) -> None:
        self.configure()
        await self.launch()
        await self.wait_until_open()
        self.register_client()
        await self.add_people()

    def initialise(self) -> None:
        self.command(
            "init", "--dir=cluster", "--port", self.node_port, "--single-centre", "--nodes=1", "--always-open"
        )

    def configure(self) -> None:
        self.initialise()
        self.command("portal", "--config=portal.toml", "--init=cluster/profile.toml")
        config = self.folder / "portal.toml"
        config.write_text(
            f'listen = "127.0.0.1:{self.http_port}"\npublic_url = "{ORIGIN}"\n'
            'trusted_proxies = ["127.0.0.1"]\n'
            + re.sub(r"(?m)^(listen|public_url) = .*\n", "", config.read_text())
        )

    async def launch(self) -> None:
        self.servers.start("node", self.binary, *serve_arguments("1"))
        self.servers.start("portal", self.binary, "portal", "--config=portal.toml")

    async def wait_until_open(self) -> None:
        async def check() -> None:
            if not re.search(r"(?m)^Can people log in\? +Yes", self.command("status", "--timeout=2s")):
                raise BenchError("no session is open")
            with Connection(self.http_port) as connection:
                response = await connection.request(f"{ORIGIN}/", {})
            if response.status != 200:
                raise response.unexpected("not the landing page")

        await self.servers.wait_until(check)

    def register_client(self) -> None:
        output = self.approve(
            *("--output=json", "application", "register", CLIENT_ID, "--reason=benchmark"),
            *("--issuer", ORIGIN, "--redirect-uri", REDIRECT_URI),
        )
        self.client_secret = json.loads(output)["client_secret"]

    async def add_people(self) -> None:
        # The card's password only proves the set-up, so a cheap hash will do.
        digest = hashlib.pbkdf2_hmac("sha256", CARD_PASSWORD.encode(), b"saltsaltsaltsalt", 1000)
        card_hash = f"pbkdf2_sha256$1000$saltsaltsaltsalt${base64.b64encode(digest).decode()}"
        rows = [f"C1,{p.user_id},user,Some Body,{p.email},K{p.user_id},{card_hash}\n" for p in self.people]
        header = "participant,id,class,name,email,card,card_password_phc\n"
        (self.folder / "accounts.csv").write_text(header + "".join(rows))
        (self.folder / "firms.csv").write_text("participant,name\nC1,Harbour Securities\n")
        self.approve("account", "import", "accounts.csv", "--participants=firms.csv")
        waiting = iter(self.people)

        async def client() -> None:
            with Connection(self.http_port) as connection:
                for person in waiting:
                    await self.enrol(connection, person)

        await asyncio.gather(*(client() for _ in range(SET_UP_CLIENTS)))

    async def enrol(self, connection: Connection, person: Person) -> None:
        """Sets up a password and an authenticator app on the portal's pages."""

        def read_seed(page: Response) -> None:
            if found := re.search(r"otpauth://[^\"]*secret=([A-Z2-7]+)", page.text):
                person.seed = decode_seed(found[1])

        answers: Answers = {
            "user_id": person.user_id,
            "activation_code": partial(self.mailed_code, person),
            "channel": "app",
            "card_password": CARD_PASSWORD,
            "new_password": PASSWORD,
            "repeat_password": PASSWORD,
            "code": person.code,
        }
        browser = Browser(person.address)
        await browser.navigate(connection, f"{ORIGIN}/setup", f"{ORIGIN}/login", answers, read_seed)

    def mailed_code(self, person: Person) -> str:
        deadline = time.monotonic() + MAIL_SECONDS_MAX
        while person.email not in self.mailed_codes:
            if time.monotonic() > deadline:
                raise BenchError(f"no activation code was mailed to {person.email}")
            time.sleep(0.002)
            for path in self.folder.glob("cluster/nodes/1/data/outbox/*.eml"):
                self.mailed_codes |= codes_in(path.read_bytes())
                path.unlink()
        return self.mailed_codes.pop(person.email)
