"""The load generator: browsers and one application, which verifies every result."""

import asyncio
import base64
import hashlib
import json
import secrets
import time
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

from totp import CODE_STEP_SECONDS, code_step

from .processes import BenchError
from .provider import CLIENT_ID, PASSWORD, REDIRECT_URI, Person, Provider
from .web import FORM, Answers, Browser, Connection, Response

CLIENTS = 16
# Code flows and introspection use this many of the latest logins.
LOGINS_KEPT = 64
# Work that a server defers until just after its response counts too.
SETTLE_SECONDS = 0.2
RSA_BYTES = 256
# The DER prefix of a SHA-256 digest in an RSA signature (RFC 8017, section 9.2).
SHA256_PREFIX = bytes.fromhex("3031300d060960864801650304020105000420")

Operation = Callable[["Load", Connection], Awaitable[None]]


def decode(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def expect(kind: str, found: dict[str, Any], **expected: object) -> None:
    for name, value in expected.items():
        if found.get(name) != value:
            raise BenchError(f"{kind} has {name} = {found.get(name)!r}, not {value!r}")


@dataclass
class Login:
    person: Person
    browser: Browser
    subject: str = ""
    access_token: str = ""


@dataclass
class Sample:
    # Operations per second of the servers' CPU time.
    rate: float
    # The JIT compiler's share of that time.
    jit_share: float
    # The time that its threads ran or waited for a core, as a share of the elapsed time.
    jit_busy: float
    operations: int


class Load:
    """Runs the three workloads against one provider."""

    def __init__(self, provider: Provider) -> None:
        self.provider = provider
        self.people = deque(provider.people)
        self.logins: deque[Login] = deque(maxlen=LOGINS_KEPT)
        self.endpoints: dict[str, str] = {}
        self.keys: dict[str, tuple[int, int]] = {}
        basic = base64.b64encode(f"{CLIENT_ID}:{provider.client_secret}".encode()).decode()
        self.client_headers = FORM | {"Authorization": f"Basic {basic}"}

    async def discover(self) -> None:
        self.endpoints = await self.provider.discover()
        with Connection(self.provider.http_port) as connection:
            keys = (await connection.request(self.endpoints["jwks_uri"], {})).json()["keys"]
        for key in keys:
            if key["kty"] == "RSA" and len(decode(key["n"])) == RSA_BYTES:
                self.keys[key["kid"]] = (int.from_bytes(decode(key["e"])), int.from_bytes(decode(key["n"])))
        if not self.keys:
            raise BenchError(f"{self.provider.name} publishes no RSA key of {RSA_BYTES * 8} bits")

    def verified_claims(self, id_token: str) -> Any:
        header, claims, signature = id_token.split(".")
        fields = json.loads(decode(header))
        expect("an ID token", fields, alg="RS256")
        digest = SHA256_PREFIX + hashlib.sha256(f"{header}.{claims}".encode()).digest()
        padded = int.from_bytes(b"\0\1".ljust(RSA_BYTES - len(digest) - 1, b"\xff") + b"\0" + digest)
        key = self.keys.get(fields["kid"])
        if not key or pow(int.from_bytes(decode(signature)), *key) != padded:
            raise BenchError("an ID token is not signed by a published key")
        return json.loads(decode(claims))

    async def call(self, connection: Connection, endpoint: str, form: dict[str, str]) -> Response:
        url = self.endpoints[f"{endpoint}_endpoint"]
        return await connection.request(url, self.client_headers, urlencode(form))

    async def code_flow(self, connection: Connection, login: Login, answers: Answers) -> dict[str, str]:
        """Goes from the authorization request to the tokens, and returns the token request."""
        state, nonce, verifier = (secrets.token_urlsafe(32) for _ in range(3))
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"=")
        request = {
            "response_type": "code",
            "client_id": CLIENT_ID,
            "redirect_uri": REDIRECT_URI,
            "scope": "openid profile",
            "state": state,
            "nonce": nonce,
            "code_challenge": challenge.decode(),
            "code_challenge_method": "S256",
        }
        url = f"{self.endpoints['authorization_endpoint']}?{urlencode(request)}"
        url, used = await login.browser.navigate(connection, url, REDIRECT_URI, answers)
        result = dict(parse_qsl(urlsplit(url).query))
        expect("a redirect", result, error=None, state=state, iss=self.provider.issuer)
        if answers and not ("password" in used and used & {"code", "otp"}):
            raise BenchError(f"a login needed only {sorted(used)}, not a password and a code")
        form = {"grant_type": "authorization_code", "redirect_uri": REDIRECT_URI}
        form |= {"code": result["code"], "code_verifier": verifier}
        tokens = (await self.call(connection, "token", form)).json()
        claims = self.verified_claims(tokens["id_token"])
        expect("an ID token", claims, iss=self.provider.issuer, aud=CLIENT_ID, nonce=nonce)
        # Keycloak stores user names in lower case.
        if claims["preferred_username"].upper() != login.person.user_id or claims["exp"] < time.time():
            raise BenchError(f"the ID token of {login.person.user_id} has expired or names somebody else")
        login.subject, login.access_token = claims["sub"], tokens["access_token"]
        return form

    async def log_in_as(self, connection: Connection, person: Person, **changed: str) -> Login:
        """Logs in with a new browser. Each field has tidemark's name, and then Keycloak's."""
        answers: Answers = {
            "user_id": person.user_id,
            "username": person.user_id,
            "password": PASSWORD,
            "code": person.code,
            "otp": person.code,
            **changed,
        }
        login = Login(person, Browser(person.address))
        await self.code_flow(connection, login, answers)
        return login

    async def next_person(self) -> Person:
        """Takes the person who has waited longest, once they have an unused code."""
        person = self.people.popleft()
        while person.used_step >= code_step():
            await asyncio.sleep(-time.time() % CODE_STEP_SECONDS)
        return person

    async def log_in(self, connection: Connection) -> None:
        person = await self.next_person()
        self.logins.append(await self.log_in_as(connection, person))
        self.people.append(person)

    async def authorize_again(self, connection: Connection) -> None:
        login = self.logins.popleft()
        await self.code_flow(connection, login, {})
        self.logins.append(login)

    async def introspect(self, connection: Connection) -> None:
        self.logins.rotate()
        login = self.logins[0]
        result = (await self.call(connection, "introspection", {"token": login.access_token})).json()
        expect("an introspection", result, active=True, sub=login.subject, client_id=CLIENT_ID)

    async def verify_refusals(self) -> None:
        """Fails unless wrong credentials, a used authorization code and a false token are refused."""
        with Connection(self.provider.http_port) as connection:
            person = await self.next_person()
            for wrong in ({"password": PASSWORD.upper()}, {"code": "000000", "otp": "000000"}):
                try:
                    await self.log_in_as(connection, person, **wrong)
                except BenchError:
                    continue
                raise BenchError(f"{self.provider.name} accepted a wrong {next(iter(wrong))}")
            self.people.append(person)
            # This login shows that the pages work, so that the credentials caused those refusals.
            await self.log_in(connection)
            login = self.logins.pop()
            form = await self.code_flow(connection, login, {})
            result = await self.call(
                connection, "introspection", {"token": login.access_token[:-8] + "A" * 8}
            )
            expect("a false token's introspection", result.json(), active=False)
            if (response := await self.call(connection, "token", form)).status != 400:
                raise BenchError(f"a used authorization code got {response.status}, not 400")

    def is_exhausted(self, operation: Operation) -> bool:
        """Whether the round must end early, because the operation has used up its credentials."""
        return operation is Load.log_in and self.people[0].used_step >= code_step()

    async def measure(self, operation: Operation, seconds: float, clients: int = CLIENTS) -> Sample:
        """Repeats an operation on every connection."""
        servers = self.provider.servers
        if operation is Load.log_in:
            # Waiting for new codes is not part of the round.
            self.people.appendleft(await self.next_person())
        (ran_before, waited_before), cpu_before = servers.jit_seconds(), servers.cpu_seconds()
        began = time.monotonic()
        deadline = began + seconds

        async def client() -> int:
            count = 0
            with Connection(self.provider.http_port) as connection:
                while count == 0 or time.monotonic() < deadline:
                    if count and self.is_exhausted(operation):
                        break
                    await operation(self, connection)
                    count += 1
            return count

        counts = await asyncio.gather(*(client() for _ in range(clients)))
        await asyncio.sleep(SETTLE_SECONDS)
        cpu = servers.cpu_seconds() - cpu_before
        ran, waited = servers.jit_seconds()
        busy = (ran - ran_before + waited - waited_before) / (time.monotonic() - began)
        return Sample(sum(counts) / cpu, (ran - ran_before) / cpu, busy, sum(counts))
