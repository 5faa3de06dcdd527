"""The record of one case: what happened, what clients experienced, and what tidemark claimed.

All times are Unix times in seconds, because `history` reports the time of day.
"""

from dataclasses import dataclass, field
from typing import Any

GRPC, PAGES = "gRPC", "pages"
CODES_PAUSED = "CODES_PAUSED"
Json = dict[str, Any]


@dataclass(frozen=True)
class Attempt:
    """One person's login."""

    kind: str
    began: float
    ended: float
    # Empty if the login worked.
    failure: str = ""


@dataclass(frozen=True)
class Truth:
    """The state of the installation, as the harness knows it without asking `status`."""

    at: float
    # The processes that run: nodes by number, `witness`, `portal` and `balancer`.
    running: frozenset[str]
    # The faults in force, by name.
    faults: frozenset[str] = frozenset()
    # The centres with a node that passes the balancer's health check.
    serving: frozenset[str] = frozenset()
    # The centres whose link to the witness works.
    linked_to_witness: frozenset[str] = frozenset({"east", "west"})


@dataclass(frozen=True)
class Reading:
    """One run of `status`, or one view of the status page."""

    began: float
    ended: float
    exit_code: int
    document: Json

    @property
    def login(self) -> Json:
        answer: Json | None = self.document.get("answers", {}).get("login")
        return answer or {"state": "unknown", "text": "no answer"}

    @property
    def findings(self) -> list[Json]:
        return list(self.document.get("findings") or [])

    @property
    def first_step(self) -> Json | None:
        step: Json | None = self.document.get("answers", {}).get("next")
        return step

    @property
    def steps(self) -> list[Json]:
        return [step for step in (self.first_step, *(one["next"] for one in self.findings)) if step]


@dataclass(frozen=True)
class Alerts:
    """The critical alerts that fire."""

    at: float
    names: frozenset[str]


@dataclass(frozen=True)
class Loss:
    """A loss that `status` had predicted, and its result."""

    at: float
    prediction: Json
    # The centre that served in the end, if one did, and whether it did so before any operator acted.
    serving: str | None
    is_unattended: bool
    commands_run: int
    # When the harness stopped watching it.
    until: float


@dataclass(frozen=True)
class StepRun:
    """A printed command that the operators ran."""

    began: float
    ended: float
    command: str
    # Empty if it was accepted.
    refusal: str = ""


@dataclass(frozen=True)
class Cutoff:
    """The output of a command that cuts the last front end or back end off."""

    command: str
    output: str


@dataclass
class Record:
    # For each host name, the part that it stands for, such as `node 4`.
    hosts: dict[str, str] = field(default_factory=dict)
    attempts: list[Attempt] = field(default_factory=list)
    truths: list[Truth] = field(default_factory=list)
    readings: list[Reading] = field(default_factory=list)
    # The same with a profile that lists west first, and on the status page.
    west_readings: list[Reading] = field(default_factory=list)
    page_readings: list[Reading] = field(default_factory=list)
    alerts: list[Alerts] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    steps_run: list[StepRun] = field(default_factory=list)
    cutoffs: list[Cutoff] = field(default_factory=list)
    # When the nodes refused the backup job.
    job_refusals: list[float] = field(default_factory=list)
    # The start and the end of each shadow drill that passed.
    passed_drills: list[tuple[float, float]] = field(default_factory=list)
    # The events of `history` at the end. None if the case did not get that far.
    history: list[Json] | None = None

    def attempts_of(self, kind: str) -> list[Attempt]:
        return sorted((one for one in self.attempts if one.kind == kind), key=lambda one: one.began)

    def failures_at(self, at: float) -> list[str]:
        """Returns why the latest login of each kind failed. It is empty if people could log in."""
        latest = {
            one.kind: one for one in sorted(self.attempts, key=lambda one: one.began) if one.began <= at
        }
        return [one.failure for one in latest.values() if one.failure]

    def truths_between(self, start: float, end: float) -> list[Truth]:
        return [one for one in self.truths if start <= one.at <= end]
