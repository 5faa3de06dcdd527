"""The processes of a run, each on a loopback address of its own."""

import http.client
import os
import random
import signal
import socket
import subprocess
from contextlib import closing, suppress
from pathlib import Path

from identity_bench.processes import BenchError, kill, spawn

from .waiting import WAIT_S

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


class Machines:
    def __init__(self, folder: Path, binary: Path) -> None:
        self.folder, self.cluster = folder, folder / "cluster"
        self.network, self.reservation = reserve_network()
        self.binaries = dict.fromkeys((*MEMBERS, "portal"), binary)
        self.processes: dict[str, subprocess.Popen[str]] = {}
        # Machines that a disaster still holds, so that operators cannot start them.
        self.broken: set[str] = set()
        self.planted_fault = ""
        # Linux may share the CPU by session. With one each, processes compete as separate machines do.
        self.has_own_sessions = False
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

    def launch(self, name: str, *command: object, pass_fds: tuple[int, ...] = ()) -> None:
        with self.log(name).open("a") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "pass_fds": pass_fds}
            options = {"env": self.environment(name), "start_new_session": self.has_own_sessions}
            self.processes[name] = spawn(*command, cwd=self.folder, **options, **streams)

    def start(self, *names: str) -> None:
        for name in names:
            command = {
                "witness": ("witness", "serve", "--config=cluster/witness/witness.toml"),
                "portal": ("portal", "--config=portal.toml", "--follow-clock=cluster/profile.toml"),
            }.get(name, ("serve", f"--config=cluster/nodes/{name}/node.toml"))
            self.launch(name, self.binaries[name], *command)

    def runs(self, name: str) -> bool:
        return (process := self.processes.get(name)) is not None and process.poll() is None

    def working_nodes(self) -> list[str]:
        return [node for node in NODES if self.runs(node) and node not in self.broken]

    def send(self, number: signal.Signals, *names: str) -> None:
        for name in names:
            if process := self.processes.get(name):
                process.send_signal(number)

    def stop(self, *names: str, number: signal.Signals = signal.SIGTERM) -> None:
        self.send(number, *names)
        for name in names:
            if process := self.processes.pop(name, None):
                try:
                    process.wait(WAIT_S)
                except subprocess.TimeoutExpired:
                    raise BenchError(f"{name} did not stop in {WAIT_S} s") from None
                finally:
                    kill(process)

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
