"""Keycloak in production mode: one node on PostgreSQL."""

import asyncio
import copy
import json
import os
import pwd
import secrets
import signal
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from .install import KEYCLOAK, RUNTIME, environment
from .processes import BenchError, run
from .provider import CLIENT_ID, PASSWORD, REDIRECT_URI, Person, Provider
from .web import FORM, ORIGIN, Connection

REALM = "bench"
# tidemark's parameters, from crates/credential/src/password/phc.rs.
ARGON2 = {"type": "id", "version": "1.3", "memory": "19456", "iterations": "2", "parallelism": "1"}
# The default of 512 MiB would make the JVM collect the hashes' memory more often.
HEAP = "-Xms64m -Xmx1g"
ARGON2_CLASS = "org.bouncycastle.crypto.generators.Argon2BytesGenerator"
JVM_OPTIONS = (
    # A compiler thread that ended would drop out of `jit_seconds`.
    "-XX:-UseDynamicNumberOfCompilerThreads",
    # HotSpot inlines these in only some runs. In the others, hashing stays twice as slow, and looks warm.
    *(f"-XX:CompileCommand=inline,{ARGON2_CLASS}::{method}" for method in ("quarterRound", "F")),
)
IMPORT_BATCH = 50
# Logins in this realm run the same code, but wait neither for Argon2 nor for the next one-time code.
PRIMING_REALM = {
    "realm": "priming",
    "passwordPolicy": "hashAlgorithm(pbkdf2-sha256) and hashIterations(1)",
    "otpPolicyType": "totp",
    "otpPolicyAlgorithm": "HmacSHA1",
    "otpPolicyDigits": 6,
    "otpPolicyPeriod": 30,
    "otpPolicyLookAheadWindow": 1,
    "otpPolicyCodeReusable": True,
}


def database_user() -> dict[str, Any]:
    """Returns the options that start a process as PostgreSQL's user, who must not be root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def user_record(person: Person) -> dict[str, object]:
    app = {"subType": "totp", "digits": 6, "period": 30, "algorithm": "HmacSHA1", "counter": 0}
    seed = {"value": person.seed.decode()}
    return {
        "username": person.user_id,
        "enabled": True,
        "email": person.email,
        "firstName": "Some",
        "lastName": "Body",
        "credentials": [
            {"type": "password", "value": PASSWORD},
            {"type": "otp", "secretData": json.dumps(seed), "credentialData": json.dumps(app)},
        ],
    }


class PrimingPerson(Person):
    """A person whose one-time code can be used again."""

    def code(self) -> str:
        code = super().code()
        self.used_step = 0
        return code


class Keycloak(Provider):
    """Serves HTTP on `port`. PostgreSQL has the next port."""

    name = "Keycloak"
    issuer = f"{ORIGIN}/realms/{REALM}"

    def __init__(self, folder: Path, port: int, people: int) -> None:
        super().__init__(folder, port, people)
        self.database, self.database_port = folder / "postgresql", port + 1
        # For the database and the administrator.
        self.password = secrets.token_hex()
        self.client_secret = secrets.token_hex()

    async def set_up(self) -> None:
        self.create_database()
        await self.launch()
        await self.servers.wait_until(self.log_in_as_administrator)
        await self.administer("realms", self.realm_record())
        for person in self.people:
            person.seed = secrets.token_hex(10).encode()
        for first in range(0, len(self.people), IMPORT_BATCH):
            users = [user_record(person) for person in self.people[first : first + IMPORT_BATCH]]
            await self.administer(f"realms/{REALM}/partialImport", {"users": users})
        self.verify_settings()

    async def add_priming_realm(self) -> Provider:
        """Returns a provider for that realm, on the same servers."""
        realm = copy.copy(self)
        realm.issuer = f"{ORIGIN}/realms/{PRIMING_REALM['realm']}"
        realm.people = [PrimingPerson(one.number, one.seed) for one in self.people[:IMPORT_BATCH]]
        await self.administer("realms", self.realm_record() | PRIMING_REALM)
        users = [user_record(person) for person in realm.people]
        await self.administer(f"realms/{PRIMING_REALM['realm']}/partialImport", {"users": users})
        return realm

    def verify_compiler_is_visible(self) -> None:
        """Without this, a kernel or JVM that hides the compiler would make every run look warm."""
        if not all(self.servers.jit_seconds()):
            raise BenchError("/proc has no schedstat for the JVM's compiler threads, so warmth is unknown")

    def create_database(self) -> None:
        user, password_file = database_user(), self.database / "password"
        self.database.mkdir(mode=0o700)
        password_file.write_text(self.password)
        if user:
            for path in (self.database, password_file):
                os.chown(path, user["user"], user["group"])
            try:
                run("test", "-x", RUNTIME / "bin/initdb", "-a", "-w", self.database, cwd="/", **user)
            except BenchError:
                raise BenchError(
                    f"PostgreSQL runs as nobody, who cannot reach {RUNTIME} or {self.folder}: "
                    "choose another CARGO_TARGET_DIR or --out, or do not run this as root"
                ) from None
        run(
            *(RUNTIME / "bin/initdb", "--pgdata=data", "--username=keycloak", "--pwfile=password"),
            *("--auth=scram-sha-256", "--encoding=UTF8", "--locale=C"),
            cwd=self.database,
            env=environment(),
            **user,
        )

    def query(self, sql: str) -> str:
        address = f"postgresql://keycloak@127.0.0.1:{self.database_port}/postgres"
        env = environment() | {"PGPASSWORD": self.password}
        return run(RUNTIME / "bin/psql", "--no-psqlrc", "-At", "--command", sql, address, env=env).strip()

    async def launch(self) -> None:
        self.servers.start(
            "postgresql",
            *(RUNTIME / "bin/postgres", "-D", self.database / "data", f"--port={self.database_port}"),
            *("--listen_addresses=127.0.0.1", "--unix_socket_directories="),
            stop_signal=signal.SIGINT,
            env=environment(),
            **database_user(),
        )
        await self.servers.wait_until(lambda: asyncio.to_thread(self.query, "SELECT 1"))
        settings = {
            "JAVA_OPTS_KC_HEAP": HEAP,
            "JAVA_OPTS_APPEND": " ".join(JVM_OPTIONS),
            "KC_DB_PASSWORD": self.password,
            "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
            "KC_BOOTSTRAP_ADMIN_PASSWORD": self.password,
        }
        self.servers.start(
            "keycloak",
            *(KEYCLOAK / "bin/kc.sh", "start", "--optimized", "--cache=local"),
            *(
                f"--db-url=jdbc:postgresql://127.0.0.1:{self.database_port}/postgres",
                "--db-username=keycloak",
            ),
            *("--http-enabled=true", "--http-host=127.0.0.1", f"--http-port={self.http_port}"),
            *(f"--hostname={ORIGIN}", "--proxy-headers=xforwarded"),
            *(f"--spi-password-hashing--argon2--{name}={value}" for name, value in ARGON2.items()),
            env=environment() | settings,
        )

    def realm_record(self) -> dict[str, object]:
        # Keycloak lets a client introspect only the tokens that name it as an audience.
        audience = {"included.client.audience": CLIENT_ID, "access.token.claim": "true"}
        client = {
            "clientId": CLIENT_ID,
            "secret": self.client_secret,
            "redirectUris": [REDIRECT_URI],
            "attributes": {"pkce.code.challenge.method": "S256"},
            # Without the default scopes for roles, e-mail and origins, the claims resemble tidemark's.
            "defaultClientScopes": ["basic", "acr", "profile"],
            "protocolMappers": [
                {
                    "name": "audience",
                    "protocol": "openid-connect",
                    "protocolMapper": "oidc-audience-mapper",
                    "config": audience,
                }
            ],
        }
        return {"realm": REALM, "enabled": True, "defaultSignatureAlgorithm": "RS256", "clients": [client]}

    async def log_in_as_administrator(self) -> str:
        form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin"}
        url = f"{ORIGIN}/realms/master/protocol/openid-connect/token"
        with Connection(self.http_port) as connection:
            response = await connection.request(url, FORM, urlencode(form | {"password": self.password}))
        return str(response.json()["access_token"])

    async def administer(self, path: str, body: object) -> None:
        # An administrator's token lasts only a minute.
        token = await self.log_in_as_administrator()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        with Connection(self.http_port) as connection:
            response = await connection.request(f"{ORIGIN}/admin/{path}", headers, json.dumps(body))
        if response.status not in (200, 201):
            raise response.unexpected("and refused the set-up")

    def verify_settings(self) -> None:
        """Fails unless every stored hash has tidemark's parameters, and commits are durable."""
        rows = self.query("SELECT credential_data FROM credential WHERE type = 'password'").splitlines()
        if len(rows) < len(self.people):
            raise BenchError(f"Keycloak stored {len(rows)} passwords for {len(self.people)} people")
        for stored in map(json.loads, set(rows)):
            found = {name: values[0] for name, values in stored["additionalParameters"].items()}
            found["iterations"] = str(stored["hashIterations"])
            if stored["algorithm"] != "argon2" or not ARGON2.items() <= found.items():
                raise BenchError(f"Keycloak stored a hash with {stored}, not Argon2 with {ARGON2}")
        for setting in ("fsync", "synchronous_commit"):
            if self.query(f"SHOW {setting}") != "on":
                raise BenchError(f"PostgreSQL runs without {setting}")
