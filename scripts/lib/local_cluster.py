"""Starts, awaits and stops a cluster's processes on this machine. Each harness extends a class here."""

import os
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any


class BenchError(Exception):
    """A failure that invalidates the run."""


def until[T](goal: str, poll: Callable[[], T | None], seconds: float, *retried: type[Exception]) -> T:
    """Polls until the result is true, and returns it. An exception in `retried` counts as false."""
    deadline, pause = time.monotonic() + seconds, 0.01
    while True:
        cause = ""
        try:
            if found := poll():
                return found
        except retried as error:
            cause = f": {error}"
        if time.monotonic() > deadline:
            raise BenchError(f"waited {seconds} s for {goal}{cause}")
        time.sleep(pause)
        pause = min(pause * 1.3, 0.5)


def kill(process: subprocess.Popen[str]) -> None:
    """Kills a process, and its group if it leads one."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.kill()
    process.wait(Processes.stop_seconds)
    # libfaketime tidies up only where a process ends by itself.
    for name in (f"faketime_shm_{process.pid}", f"sem.faketime_sem_{process.pid}"):
        Path("/dev/shm", name).unlink(missing_ok=True)


def serve_arguments(name: str, cluster: str = "cluster") -> tuple[str, ...]:
    """Returns the arguments that start `witness`, `portal`, or the node with this number."""
    return {
        "witness": ("witness", "serve", f"--config={cluster}/witness/witness.toml"),
        "portal": ("portal", "--config=portal.toml"),
    }.get(name, ("serve", f"--config={cluster}/nodes/{name}/node.toml"))


class Processes:
    """Named processes that run in one folder, each with a log. `options` go to each one's `Popen`."""

    stop_seconds = 60

    def __init__(self, folder: Path, **options: Any) -> None:
        self.folder, self.options = folder, options
        self.processes: dict[str, subprocess.Popen[str]] = {}

    def environment(self, name: str) -> dict[str, str]:
        return dict(os.environ)

    def log(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def launch(self, name: str, *command: object, **options: Any) -> subprocess.Popen[str]:
        with self.log(name).open("a") as log:
            streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            options = {"env": self.environment(name), **streams, **self.options, **options}
            process = subprocess.Popen([str(word) for word in command], cwd=self.folder, text=True, **options)
        self.processes[name] = process
        return process

    def send(self, number: signal.Signals, *names: str) -> None:
        for name in names:
            if process := self.processes.get(name):
                process.send_signal(number)

    def stop(self, *names: str, number: signal.Signals = signal.SIGTERM) -> None:
        """Signals those that run, and waits for them. One that does not end is killed, and is an error."""
        self.send(number, *names)
        for name in names:
            if process := self.processes.pop(name, None):
                try:
                    process.wait(self.stop_seconds)
                except subprocess.TimeoutExpired:
                    raise BenchError(f"{name} did not stop in {self.stop_seconds} s") from None
                finally:
                    kill(process)

    def power_off(self, *names: str) -> None:
        # All stop at one moment, so that none sees another fail.
        self.send(signal.SIGSTOP, *names)
        for name in names:
            kill(self.processes.pop(name))

    def close(self) -> None:
        self.power_off(*self.processes)


class LocalCluster(Processes):
    """The cluster that `execute("init", "--dir=cluster", ...)` creates in the folder."""

    def __init__(self, folder: Path, binary: str | Path, **options: Any) -> None:
        super().__init__(folder, **options)
        self.binary = os.fspath(binary)

    def environment(self, name: str) -> dict[str, str]:
        return os.environ | {"TIDEMARK_PROFILE": "cluster/profile.toml"}

    def execute(self, *arguments: str, timeout: float, typed: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command as an operator. The caller checks its exit code."""
        words, env = [self.binary, *arguments], self.environment("operator")
        return subprocess.run(
            words, cwd=self.folder, env=env, input=typed, capture_output=True, text=True, timeout=timeout
        )

    def command(self, name: str) -> tuple[object, ...]:
        return (self.binary, *serve_arguments(name))

    def start(self, *names: str) -> None:
        for name in names:
            self.launch(name, *self.command(name))
