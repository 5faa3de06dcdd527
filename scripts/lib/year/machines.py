"""The processes of a run, each on a loopback address of its own."""

import http.client
import os
import random
import signal
import socket
from contextlib import closing, suppress
from pathlib import Path

from local_cluster import BenchError, LocalCluster, serve_arguments

CENTRES = {"east": ("1", "2", "3"), "west": ("4", "5", "6")}
NODES = (*CENTRES["east"], *CENTRES["west"])
MEMBERS = (*NODES, "witness")
HOSTS = (*MEMBERS, "portal", "balancer")
FRONT = int(os.environ.get("TIDEMARK_PORT", 21000))
BACK, OPERATOR, PEER, HEALTH, METRICS = range(FRONT + 1, FRONT + 6)


def other(centre: str) -> str:
    return "west" if centre == "east" else "east"


def reserve_network() -> tuple[str, socket.socket]:
    """Returns a loopback network, and the socket that keeps other runs out of it."""
    for number in random.sample(range(256), 256):
        with suppress(OSError):
            return f"127.83.{number}", socket.create_server((f"127.83.{number}.254", FRONT))
    raise BenchError(f"port {FRONT} is taken on all addresses")


def replace_file(path: Path, content: bytes) -> None:
    new = path.with_suffix(".new")
    new.touch(0o600)
    new.write_bytes(content)
    new.replace(path)


class Machines(LocalCluster):
    def __init__(self, folder: Path, binary: Path) -> None:
        super().__init__(folder, binary, process_group=0)
        self.cluster = folder / "cluster"
        self.network, self.reservation = reserve_network()
        self.binaries = dict.fromkeys((*MEMBERS, "portal"), binary)
        # Machines that a disaster still holds, so that operators cannot start them.
        self.broken: set[str] = set()
        self.planted_fault = ""
        (folder / "logs").mkdir()

    def host(self, name: str) -> str:
        return f"{self.network}.{HOSTS.index(name) + 1}"

    def home(self, name: str) -> Path:
        return self.cluster / ("witness" if name == "witness" else f"nodes/{name}")

    def log(self, name: str) -> Path:
        return self.folder / f"logs/{name}.log"

    def environment(self, name: str) -> dict[str, str]:
        return os.environ | {
            "SOFTHSM2_CONF": str(self.folder / f"hsm/{name}.conf"),
            "TIDEMARK_PLANTED_FAULT": self.planted_fault if name in NODES else "",
            "TIDEMARK_PROFILE": str(self.cluster / "profile.toml"),
        }

    def command(self, name: str) -> tuple[object, ...]:
        clock = ["--follow-clock=cluster/profile.toml"] if name == "portal" else []
        return (self.binaries[name], *serve_arguments(name), *clock)

    def runs(self, name: str) -> bool:
        return (process := self.processes.get(name)) is not None and process.poll() is None

    def working_nodes(self) -> list[str]:
        return [node for node in NODES if self.runs(node) and node not in self.broken]

    def cut_power(self, *names: str) -> None:
        self.broken.update(names)
        self.stop(*names, number=signal.SIGKILL)

    def freeze(self, *names: str) -> None:
        self.broken.update(names)
        self.send(signal.SIGSTOP, *names)

    def repair(self, *names: str) -> None:
        """Ends the fault of these machines, or of all. Stopped processes wait for an operator."""
        names = names or tuple(self.broken)
        self.send(signal.SIGCONT, *names)
        self.broken.difference_update(names)

    def get(self, node: str, port: int, path: str) -> str | None:
        """Returns the body of a response with status 200."""
        with suppress(OSError, http.client.HTTPException):
            with closing(http.client.HTTPConnection(self.host(node), port, timeout=5)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.read().decode() if response.status == 200 else None
        return None

    def serving(self) -> set[str]:
        return {node for node in self.working_nodes() if self.get(node, HEALTH, "/serving") is not None}

    def is_ready(self, *nodes: str) -> bool:
        return all(self.get(node, HEALTH, "/readyz") is not None for node in nodes)
