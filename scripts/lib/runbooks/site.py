"""A cluster of real processes on loopback ports, in a folder of its own."""

import os
import random
import re
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from local_cluster import LocalCluster, serve_arguments

from .page import Failure, Outcome

EAST, WEST = ("1", "2", "3"), ("4", "5", "6")
PORTS = 100
WAIT_S = 90
COMMAND_S = 240
# The pages name machines that do not exist. A command may reach only this site's own.
FOREIGN_ADDRESS = re.compile(
    r"(--host|--address|--witness-address|--via|curl -s)[ =](?!(http://)?127\.0\.0\.1\b)"
)


def reserve_ports() -> socket.socket:
    """Finds free ports below the ephemeral range. The socket holds the last, which keeps other runs away."""
    chosen = os.environ.get("TIDEMARK_PORT")
    for first in [int(chosen)] if chosen else random.sample(range(10_000, 32_000, PORTS), 50):
        with suppress(OSError):
            for port in reversed(range(first, first + PORTS)):
                socket.create_server(("127.0.0.1", port)).close()
            return socket.create_server(("127.0.0.1", first + PORTS - 1))
    raise Failure(f"found no {PORTS} free ports in a row")


def faketime_library() -> str | None:
    found = (
        path for part in ("", "*/") for path in Path("/usr").glob(f"lib*/{part}faketime/libfaketimeMT.so.1")
    )
    return os.environ.get("TIDEMARK_FAKETIME") or next(map(str, found), None)


def poll(pattern: str, source: str, read: Callable[[], str]) -> None:
    deadline = time.monotonic() + WAIT_S
    while not re.search(pattern, text := read()):
        if time.monotonic() > deadline:
            raise Failure(f"waited {WAIT_S} s for '{pattern}' from: {source}\n{text[-4000:]}")
        time.sleep(0.5)


class Site(LocalCluster):
    def __init__(self, folder: Path, programs: Path) -> None:
        super().__init__(folder, "tidemark", start_new_session=True)
        self.reservation = reserve_ports()
        self.port: int = self.reservation.getsockname()[1] - PORTS + 1
        self.cluster = "cluster"
        # What the page writes, such as an address, and what stands for it here.
        self.aliases: dict[str, str] = {}
        self.variables = {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "HOME": str(folder),
            "TZ": "UTC",
            "TIDEMARK_PROFILE": "cluster/profile.toml",
        }

    def environment(self, name: str) -> dict[str, str]:
        return self.variables

    def command(self, name: str) -> tuple[object, ...]:
        return (self.binary, *serve_arguments(name, self.cluster))

    def close(self) -> None:
        super().close()
        self.reservation.close()

    def address(self, offset: int) -> str:
        return f"127.0.0.1:{self.port + offset}"

    def write(self, name: str, text: str, mode: int = 0o600) -> Path:
        path = self.folder / name
        path.write_text(text)
        path.chmod(mode)
        return path

    def edit(self, name: str, old: str, new: str) -> None:
        self.write(name, (self.folder / name).read_text().replace(old, new))

    def shell(self, command: str) -> Outcome:
        for written, real in self.aliases.items():
            command = command.replace(written, real)
        if FOREIGN_ADDRESS.search(command):
            raise Failure(f"the scene has no alias for an address in: {command}")
        transcript = self.log("commands")
        with transcript.open("ab", buffering=0) as log:
            log.write(f"$ {command}\n".encode())
            start = log.tell()
        process = self.launch("commands", "bash", "-c", command)
        try:
            process.wait(COMMAND_S)
        except subprocess.TimeoutExpired:
            raise Failure(f"still running after {COMMAND_S} s: {command}") from None
        finally:
            self.power_off("commands")
        if re.search(r"tidemark (init|backup restore) ", command):
            self.declare_no_public_addresses()
        output = transcript.read_bytes()[start:].decode()
        for written, real in self.aliases.items():
            output = output.replace(real, written)
        lines = output.replace(f"{self.folder}/", "").splitlines()
        return Outcome("".join(f"{line.rstrip()}\n" for line in lines), process.returncode)

    def declare_no_public_addresses(self) -> None:
        """The site has no portal and no balancer, and nothing may probe the pages' example names."""
        for profile in self.folder.rglob("*profile.toml"):
            rest = re.sub(r"(?m)^\[public\]\n(?:.+\n)*", "", profile.read_text())
            profile.write_text(f"{rest}\n[public]\nportals = []\nbalancers = []\n")

    def cli(self, arguments: str) -> str:
        """Runs a command that stages the situation. Exit code 6 means done, but not replicated."""
        outcome = self.shell(f"tidemark {arguments}")
        if outcome.exit_code not in (0, 6):
            raise Failure(f"staging failed: tidemark {arguments}\n{outcome}")
        return outcome.output

    def approve(self, arguments: str) -> str:
        self.cli(f"{arguments} --as alice")
        return self.cli(f"{arguments} --as bob")

    def wait_for(self, pattern: str, command: str = "tidemark status --nodes") -> None:
        poll(pattern, command, lambda: self.shell(command).output)

    def wait_for_log(self, name: str, pattern: str) -> None:
        poll(pattern, f"{name}.log", lambda: (self.folder / f"{name}.log").read_text(errors="replace"))

    def wait_until_protected(self) -> None:
        """Waits until every running node reaches all the others."""
        for node in filter(str.isdigit, list(self.processes)):
            self.wait_for(r"(?s)\A(?!.*UNREACHABLE).*protected\? +Yes", f"tidemark status --node {node}")

    def set_clocks(self, utc: str) -> None:
        """Restarts whatever runs, because a running node holds a step of its clock back."""
        names = list(self.processes)
        self.power_off(*names)
        ahead = datetime.fromisoformat(utc).replace(tzinfo=UTC) - datetime.now(UTC)
        self.variables |= {
            "LD_PRELOAD": faketime_library() or "",
            "FAKETIME": f"{ahead.total_seconds():+.0f}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }
        self.start(*names)
