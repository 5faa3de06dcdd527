"""HAProxy with the file that `tidemark init` writes, and what a client of it experiences."""

import os
import re
import signal
import socket
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
RECOVERY_SECONDS = 10
# Enough connections in a row to reach every server that is in use.
STREAK = 8


def written_by_init(folder: Path, host: str, port: int) -> str:
    """The second centre's name never resolves."""
    flags = ["--nodes=1", f"--host={host},lost-{host}", f"--port={port}", "--health"]
    command = [os.environ["TIDEMARK_BIN"], "init", f"--dir={folder / 'cluster'}", *flags]
    subprocess.run(command, check=True, capture_output=True, timeout=60)
    return re.sub(r" +(user|group) haproxy\n", "", (folder / "cluster/haproxy.cfg").read_text())


def edited_by_hand(_: Path, host: str, port: int) -> str:
    text = (DEPLOY / "steering/haproxy.cfg").read_text().partition("# For Prometheus")[0]
    text = re.sub(r"10\.\d\.0\.\d", f"lost-{host}", text.replace("10.1.0.1", host))
    return re.sub(r"\b744([347])\b", lambda digit: str(port + int(digit[1]) - 3), text)


class Gateway(ExitStack):
    def __init__(self, folder: Path, config: str, port: int, follows_names: bool) -> None:
        super().__init__()
        self.folder, self.port = folder, port
        # The stand-ins for the nodes have the same ports, on other loopback addresses.
        (folder / "haproxy.cfg").write_text(config.replace("bind :", "bind 127.0.0.1:"))
        self.haproxy = self.launch(
            "haproxy", "-W", "-db", "-n", "50", "-f", "haproxy.cfg", "-S", "unix@master"
        )
        if follows_names:
            self.launch(str(DEPLOY / "steering/follow-names"), "master")

    def launch(self, *command: str) -> subprocess.Popen[bytes]:
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
        self.callback(process.wait, 20)
        self.callback(process.terminate)
        return process

    def failure(self, text: str) -> AssertionError:
        log = [line for line in (self.folder / "log").read_text().splitlines() if "nameserver" not in line]
        return AssertionError("\n    ".join([text, *log[-10:]]))

    def reload(self) -> None:
        def reloads() -> int:
            return (self.folder / "log").read_text().count("New worker")

        before, deadline = reloads(), time.monotonic() + 30
        self.haproxy.send_signal(signal.SIGUSR2)
        while reloads() == before:
            assert time.monotonic() < deadline, "HAProxy did not reload"
            time.sleep(0.1)
        # The old process may accept connections for a moment more.
        time.sleep(1)

    def reached(self) -> str | None:
        """Returns the address that a new connection reaches: "" for none, None without HAProxy."""
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=3) as connection:
                return connection.recv(64).decode()
        except ConnectionRefusedError:
            return None
        except OSError:
            return ""

    def wait_for(self, address: str, step: str, limit: int = RECOVERY_SECONDS) -> float:
        """Returns the seconds until all connections reach `address`."""
        started, seen = time.monotonic(), set[str | None]()
        while (elapsed := time.monotonic() - started) < limit:
            if (seen := {self.reached() for _ in range(STREAK)}) == {address}:
                return elapsed
            time.sleep(0.2)
        raise self.failure(f"{step}: after {limit} s, clients reach {seen}, not {address!r}")

    def hold(self, address: str, seconds: float, step: str) -> None:
        started = time.monotonic()
        while (elapsed := time.monotonic() - started) < seconds:
            if (seen := self.reached()) != address:
                raise self.failure(f"{step}: after {elapsed:.0f} s, a client reached {seen!r}, not {address}")
            time.sleep(0.25)
