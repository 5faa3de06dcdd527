"""Runs commands and servers, and reads their CPU time and memory from /proc."""

import asyncio
import glob
import os
import re
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from local_cluster import BenchError as BenchError
from local_cluster import Processes, kill

START_SECONDS_MAX = 300


def run(*command: object, timeout: int = 120, **options: Any) -> str:
    """Runs a command, and returns its stdout."""
    name, pipe = Path(str(command[0])).name, subprocess.PIPE
    options |= {"stdin": subprocess.DEVNULL, "stdout": pipe, "stderr": pipe, "text": True, "process_group": 0}
    process: subprocess.Popen[str] = subprocess.Popen([*map(str, command)], **options)
    try:
        stdout, stderr = process.communicate(timeout=timeout)
    except subprocess.TimeoutExpired:
        raise BenchError(f"{name} did not finish in {timeout} s") from None
    finally:
        kill(process)
    if process.returncode != 0:
        raise BenchError(f"{name} exited with {process.returncode}: {(stdout + stderr).strip()[-2000:]}")
    return stdout


def read_files(pid: int, pattern: str) -> list[str]:
    """Returns the matching files in a process's folder of /proc. A process or thread may end meanwhile."""
    texts = []
    for path in glob.glob(f"/proc/{pid}/{pattern}"):
        with suppress(FileNotFoundError, ProcessLookupError):
            texts.append(Path(path).read_text())
    return texts


def family(pid: int) -> list[int]:
    """Returns a process and its descendants."""
    children = " ".join(read_files(pid, "task/*/children")).split()
    return [pid, *(member for child in children for member in family(int(child)))]


def seconds_in(stats: list[str], fields: slice) -> float:
    """Sums clock ticks in `stat` files. The fields count from the one after the name."""
    ticks = (int(field) for stat in stats for field in stat.rpartition(")")[2].split()[fields])
    return sum(ticks) / os.sysconf("SC_CLK_TCK")


class Servers(Processes):
    """The processes of one provider. Each logs to NAME.log in the folder."""

    stop_seconds = 30

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, process_group=0)
        self.stop_signals: dict[str, signal.Signals] = {}

    def start(
        self, name: str, *command: object, stop_signal: signal.Signals = signal.SIGTERM, **options: Any
    ) -> None:
        self.stop_signals[name] = stop_signal
        self.launch(name, *command, **options)

    def shut_down(self) -> None:
        """Shuts the servers down in reverse order, and kills any that takes too long."""
        for name in reversed(list(self.processes)):
            with suppress(BenchError):
                self.stop(name, number=self.stop_signals[name])

    def check_alive(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise BenchError(f"{name} exited with {process.returncode}: see {self.log(name)}")

    async def wait_until(self, check: Callable[[], Awaitable[object]]) -> None:
        """Repeats a check until it no longer raises."""
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            self.check_alive()
            try:
                await check()
                return
            except BenchError as error:
                if time.monotonic() > deadline:
                    raise BenchError(f"not ready: {error}; see the logs in {self.folder}") from None
            await asyncio.sleep(0.02)

    def read(self, pattern: str) -> list[str]:
        self.check_alive()
        pids = [pid for process in self.processes.values() for pid in family(process.pid)]
        return [text for pid in pids for text in read_files(pid, pattern)]

    def cpu_seconds(self) -> float:
        """Returns the user and system time of all processes, including those that have ended."""
        return seconds_in(self.read("stat"), slice(11, 15))

    def jit_seconds(self) -> tuple[float, float]:
        """Returns how long a JVM's compiler threads have run, and how long they have waited for a core."""
        threads = [stat.split()[0] for stat in self.read("task/*/stat") if "CompilerThre" in stat]
        times = [text.split() for id_ in threads for text in read_files(int(id_), f"task/{id_}/schedstat")]
        return sum(int(one[0]) for one in times) / 1e9, sum(int(one[1]) for one in times) / 1e9

    def memory_mib(self) -> float:
        """Returns the proportional set size, in which a shared page counts once."""
        return sum(map(int, re.findall(r"(?m)^Pss: +(\d+)", "".join(self.read("smaps_rollup"))))) / 1024
