"""An OpenID Connect client and its API, which reach the portal through the load balancer."""

import asyncio
import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlencode

from identity_bench import provider
from identity_bench.load import Load, Login, decode
from identity_bench.provider import CLIENT_ID, REDIRECT_URI
from identity_bench.web import FORM, ORIGIN, Answers, Browser, Connection

from .cli import Cli
from .front_end import FrontEnd, address_of
from .record import Person

API = "ledger"
ROLE = f"{CLIENT_ID}/dealer"


class Visitor(provider.Person):
    def __init__(self, person: Person) -> None:
        self.person = person

    @property
    def user_id(self) -> str:
        return self.person.user_id


class Portal(provider.Provider):
    """Describes the portal to the benchmark's client. `Machines` runs it."""

    name, issuer = "tidemark", ORIGIN

    async def set_up(self) -> None: ...

    async def launch(self) -> None: ...


class LogoutReceiver(ThreadingHTTPServer):
    def __init__(self) -> None:
        self.subjects: set[str] = set()
        subjects = self.subjects

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
                subjects.add(json.loads(decode(form["logout_token"][0].split(".")[1]))["sub"])
                self.send_response_only(204)
                self.end_headers()

        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Application:
    def __init__(self, cli: Cli, front: FrontEnd, port: int) -> None:
        self.cli, self.front = cli, front
        self.portal = Portal(cli.machines.folder / "application", port, 0)
        self.logouts = LogoutReceiver()
        self.secrets: dict[str, str] = {}
        self.replaced_secrets: list[str] = []
        self.subjects: dict[str, str] = {}

    def register(self) -> None:
        self.secrets[CLIENT_ID] = self.cli.approve(
            f"application register {CLIENT_ID} --issuer={ORIGIN} --redirect-uri={REDIRECT_URI} --role=dealer "
            f"--allow-drills --backchannel-logout-uri=http://127.0.0.1:{self.logouts.server_port}/logout"
        ).json()["client_secret"]

    def register_api(self) -> None:
        registered = self.cli.approve(f"application register {API} --api --allow-drills")
        self.secrets[API] = registered.json()["client_secret"]
        self.cli.approve(f"application update {CLIENT_ID} --audience={API}")

    def replace_secret(self, flags: str = "") -> None:
        updated = self.cli.approve(f"application update {CLIENT_ID} --new-secret {flags}")
        self.replaced_secrets.append(self.secrets[CLIENT_ID])
        self.secrets[CLIENT_ID] = updated.json()["client_secret"]

    def log_in(self, person: Person) -> Login:
        """Goes through the portal's pages, and verifies the ID token."""
        self.portal.client_secret = self.secrets[CLIENT_ID]
        client, login = Load(self.portal), Login(Visitor(person), Browser(address_of(person)))
        answers: Answers = {
            "user_id": person.user_id,
            "password": person.password,
            "code": self.front.code(person),
        }

        async def flow() -> None:
            await client.discover()
            with Connection(self.portal.http_port) as connection:
                await client.code_flow(connection, login, answers)

        asyncio.run(flow())
        person.note_use(self.front.clock.now())
        return login

    def introspect(self, login: Login, client: str = CLIENT_ID, secret: str = "") -> Any:
        """Returns None if the secret is refused."""
        basic = base64.b64encode(f"{client}:{secret or self.secrets[client]}".encode()).decode()

        async def request() -> Any:
            url = (await self.portal.discover())["introspection_endpoint"]
            with Connection(self.portal.http_port) as connection:
                headers = FORM | {"Authorization": f"Basic {basic}"}
                response = await connection.request(url, headers, urlencode({"token": login.access_token}))
            return None if secret and response.status == 401 else response.json()

        return asyncio.run(request())
