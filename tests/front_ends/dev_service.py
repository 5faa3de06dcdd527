"""A `tidemark dev` process for the examples' checks, and HAProxy in front of it."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import takewhile
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

HAPROXY_CONFIG = Path(__file__).resolve().parents[2] / "deploy/steering/haproxy.cfg"
WAIT_SECONDS = 180


class DevService:
    def __init__(self, description: dict[str, Any]):
        self.description = description

    def control(self, method: str, path: str) -> Any:
        request = Request(self.description["controls"] + path, method=method)
        try:
            with urlopen(request, timeout=WAIT_SECONDS) as response:
                return json.load(response)
        except HTTPError as error:
            raise RuntimeError(f"{method} {path} failed: {error.read().decode()}") from None

    def run(self, *args: str) -> Any:
        """Runs a command as an operator, and returns its JSON."""
        command = [
            os.environ["TIDEMARK_BIN"],
            *args,
            "--output=json",
            "--profile",
            self.description["profile"],
        ]
        return json.loads(subprocess.check_output(command, timeout=WAIT_SECONDS))


@contextmanager
def running(log: Path, *command: str) -> Iterator[subprocess.Popen[str]]:
    # Without a handler, SIGTERM would leave the process running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with (
        log.open("w") as stderr,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True) as process,
    ):
        try:
            yield process
        finally:
            process.terminate()


@contextmanager
def running_dev(log: Path, *flags: str) -> Iterator[DevService]:
    with running(log, os.environ["TIDEMARK_BIN"], "dev", "--port=0", "--output=json", *flags) as process:
        description = "".join(takewhile(lambda line: line != "}\n", process.stdout or ()))
        if not description:
            raise RuntimeError(f"tidemark dev did not start:\n{log.read_text()}")
        yield DevService(json.loads(description + "}"))


@contextmanager
def running_haproxy(dev: DevService, folder: Path) -> Iterator[list[str]]:
    """Runs the shipped file with dev's addresses, and returns those for front ends and back ends.

    The shipped file forwards to the port that the client called. Dev's nodes differ in their ports
    instead of their addresses, so each listener gets a process of its own.
    """
    with ExitStack() as stack:
        addresses = []
        for caller in ("front_end", "back_end"):
            with socket.create_server(("127.0.0.1", 0)) as free:
                addresses.append(f"127.0.0.1:{free.getsockname()[1]}")
            config = folder / f"haproxy-{caller}.cfg"
            nodes = dev.description[caller]["nodes"]
            config.write_text(haproxy_config(addresses[-1], nodes, dev.description["health"]))
            stack.enter_context(
                running(config.with_suffix(".log"), "sh", "-c", 'exec haproxy -db -f "$0" >&2', str(config))
            )
        yield addresses


def haproxy_config(address: str, nodes: list[str], health: list[str]) -> str:
    lines, servers = [], 0
    for line in HAPROXY_CONFIG.read_text().partition("# For Prometheus")[0].splitlines():
        words = line.split()
        if words[:1] == ["bind"]:
            line = f"    bind {address}" if words[1] == ":7443" else ""
        elif words[:1] == ["server"]:
            words[2] = nodes[servers % len(nodes)]
            if "check" in words:
                words[-1] = health[servers % len(nodes)].rpartition(":")[2]
            line, servers = "    " + " ".join(words), servers + 1
        lines.append(line + "\n")
    return "".join(lines)
