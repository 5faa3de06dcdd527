"""Runs `tidemark` commands as operators and scripts."""

import json
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from identity_bench.processes import BenchError

from .journal import Journal
from .machines import Machines
from .waiting import until

COMMAND_S = 240
DONE, PRECONDITION, REFUSED, UNKNOWN, DEGRADED, ALREADY = 0, 3, 4, 5, 6, 8
ANY = tuple(range(10))


@dataclass
class Result:
    code: int
    stdout: str
    stderr: str

    def json(self) -> Any:
        try:
            document = json.loads(self.stdout)
        except ValueError:
            raise BenchError(f"no JSON, and exit code {self.code}: {self.stderr[-800:]}") from None
        if not self.has_data():
            raise BenchError(f"only an error, and exit code {self.code}: {self.stderr[-800:]}")
        return document

    def has_data(self) -> bool:
        """Whether the command printed more than its failure."""
        return bool(self.stdout) and list(json.loads(self.stdout)) != ["error"]


def as_script(name: str) -> str:
    return f"--profile=cluster/scripts/{name}.profile.toml"


class Cli:
    def __init__(self, machines: Machines, journal: Journal, binary: Path) -> None:
        self.machines, self.journal, self.binary = machines, journal, binary

    def execute(self, words: list[str]) -> Result:
        try:
            done = subprocess.run(
                [self.binary, *words, "--output=json"],
                cwd=self.machines.folder,
                env=self.machines.environment("operator"),
                input="",
                capture_output=True,
                text=True,
                timeout=COMMAND_S,
            )
        except subprocess.TimeoutExpired:
            raise BenchError(f"`{' '.join(words)}` did not end in {COMMAND_S} s") from None
        self.journal.debug(f"$ {' '.join(words)} => {done.returncode} {done.stderr.strip()[-600:]}")
        return Result(done.returncode, done.stdout, done.stderr)

    def run(self, command: str, accepted: tuple[int, ...] = (DONE,)) -> Result:
        """Runs a command whose arguments have no spaces. Paths start at the run's folder."""
        result = self.execute(command.split())
        retry = re.search(r"--request-id \S{36}", result.stderr)
        if result.code == UNKNOWN and UNKNOWN not in accepted and retry:
            result = self.execute(f"{command} {retry[0]}".split())
        if result.code not in accepted:
            self.journal.debug(result.stdout[:20000])
            raise BenchError(f"`{command}` exited with {result.code}: {result.stderr.strip()[-800:]}")
        return result

    def change(self, command: str) -> Result:
        return self.run(f"{command} --reason=year", (DONE, DEGRADED))

    def approve(self, command: str) -> Result:
        self.change(f"{command} --as=alice")
        return self.change(f"{command} --as=bob")

    def status(self, node: str = "") -> Any:
        return self.run(f"status --timeout=5s {node and f'--node={node}'}", ANY).json()

    def primary(self) -> str:
        def centres() -> list[str]:
            return [row["centre"] for row in self.status()["lines"] if row["role"] == "primary"]

        return until("a node of the primary", centres)[0]

    def leader(self) -> str | None:
        rows = self.status()["lines"]
        return next((str(row["node"] % 1000) for row in rows if row["line_role"] == "leader"), None)
