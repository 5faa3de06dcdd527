"""The parts that both providers share: people, the client's settings and the servers' life cycle."""

import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from totp import code_step, one_time_code

from .processes import Servers
from .web import Connection

CLIENT_ID = "bench"
REDIRECT_URI = "https://app.bench.example/callback"
PASSWORD = "lanterns on the breakwater"


@dataclass
class Person:
    number: int
    seed: bytes = b""
    used_step: int = 0

    @property
    def user_id(self) -> str:
        return f"C1U{self.number:06}"

    @property
    def email(self) -> str:
        return f"{self.user_id.lower()}@harbour.example"

    @property
    def address(self) -> str:
        """An address of the person's own (RFC 2544), because tidemark limits calls per address."""
        return f"198.18.{self.number // 250}.{self.number % 250 + 1}"

    def code(self) -> str:
        """Returns the current one-time code, and notes that it is used."""
        self.used_step = code_step()
        return one_time_code(self.seed, self.used_step)


class Provider(ABC):
    """An OpenID Connect provider with one confidential client, and people who have an app."""

    name: str
    issuer: str

    def __init__(self, folder: Path, http_port: int, people: int) -> None:
        folder.mkdir(parents=True)
        self.folder, self.http_port = folder, http_port
        self.servers = Servers(folder)
        self.people = [Person(number) for number in range(people)]
        self.client_secret = ""

    @abstractmethod
    async def set_up(self) -> None:
        """Starts the servers for the first time, and adds the client and the people."""

    @abstractmethod
    async def launch(self) -> None:
        """Starts the servers. They need not be ready yet."""

    async def discover(self) -> Any:
        with Connection(self.http_port) as connection:
            return (await connection.request(f"{self.issuer}/.well-known/openid-configuration", {})).json()

    async def start(self) -> float:
        """Starts the servers, and returns the seconds until the first discovery response."""
        began = time.monotonic()
        await self.launch()
        await self.servers.wait_until(self.discover)
        return time.monotonic() - began
