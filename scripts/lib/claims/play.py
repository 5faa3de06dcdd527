"""Plays one case: causes its faults, follows the printed steps, and repairs the rest."""

import re
import time
from contextlib import suppress

from identity_bench.processes import BenchError
from year.cli import DONE, as_script
from year.machines import CENTRES
from year.waiting import until

from .faults import FAULTS
from .oracle import HARM_S
from .record import Json, Loss, StepRun, Truth
from .site import ACCEPTED
from .watch import Watch

# Long enough for a wrong answer to pass its limit, and for an alert to fire.
HOLD_S = 26
STEPS_MAX = 3
RESUME_S = 20
PROMOTION_S = 15
# A pause of codes lasts up to 37 s, after an election and a promotion.
RECOVERY_S = 90
# The nodes record an outage a few seconds after its end.
RECORDING_S = 5
DRILLED_FAULT = "balancer-disabled"


def is_true(fact: str, truth: Truth) -> bool | None:
    """Checks a step's fact as an operator would. Returns None for a fact that it does not know."""
    centre = re.search(r"\b(east|west)\b", fact)
    if centre and re.search(r"powered off|is off|is lost|will not return", fact):
        return not truth.running.intersection(CENTRES[centre[1]])
    if re.search(
        r"cause of the closing|no promotion is in progress|nobody needs the disks|script/backup", fact
    ):
        return True
    return None if fact else True


class Play:
    def __init__(self, watch: Watch, case: str) -> None:
        self.watch, self.site, self.record = watch, watch.site, watch.record
        self.names = case.split("+")
        # The facts that the harness could not check, so that their commands did not run.
        self.unknown_facts: set[str] = set()

    def run(self) -> None:
        has_drills = self.names == [DRILLED_FAULT]
        if has_drills and (failure := self.drill()):
            raise BenchError(f"the shadow drill fails without a fault: {failure}")
        for name in self.names:
            self.hold(name, is_last=name == self.names[-1])
        if has_drills:
            self.drill()
        self.follow_steps()
        self.repair()
        time.sleep(RECORDING_S)
        self.record.history = until("the history", lambda: self.site.cli.run("history").json())["events"]

    def cause(self, name: str) -> None:
        self.site.journal.debug(f"causing {name}")
        self.site.faults.add(name)
        FAULTS[name].begin(self.watch)

    def hold(self, name: str, is_last: bool) -> None:
        predictions, had_logins = self.predictions_of(FAULTS[name].loss), self.people_log_in()
        began = time.time()
        self.cause(name)
        time.sleep(HOLD_S)
        is_unattended, commands_run = bool(self.serving()), 0
        if predictions and not is_unattended and is_last:
            commands_run = self.follow_steps()
            with suppress(BenchError):
                until("a centre to serve", self.serving, RESUME_S if commands_run else 0)
        serving = self.serving()
        if predictions and serving and had_logins:
            # The oracle measures the wait, so its end is no failure here.
            with suppress(BenchError):
                until("people to log in", self.watch.people_log_in, RECOVERY_S - HOLD_S)
        for prediction in predictions:
            self.record.losses.append(
                Loss(began, prediction, serving, is_unattended, commands_run, time.time())
            )

    def people_log_in(self) -> bool:
        return not self.record.failures_at(time.time())

    def serving(self) -> str | None:
        return " and ".join(sorted(self.site.truth().serving)) or None

    def predictions_of(self, loss: str) -> list[Json]:
        """A closed service has nobody who serves, so a prediction about it cannot be tested."""
        if not loss or not self.serving():
            return []
        readings = (self.watch.read_status(), self.watch.read_from_west())
        predictions = [one for reading in readings for one in reading.document.get("predictions") or []]
        return [one for one in predictions if loss in (one["name"], one["part"])]

    def follow_steps(self) -> int:
        """Runs the first step's command while there is a new one whose fact is true. Returns how many ran."""
        for count in range(STEPS_MAX):
            step = self.watch.read_status().first_step
            if not step or not step["command"]:
                return count
            command, fact = " ".join(step["command"]), step["check_first"] or ""
            if "promotion is in progress" in fact:
                # One that is in progress ends within seconds.
                time.sleep(PROMOTION_S)
                if self.watch.read_status().first_step != step:
                    return count
            holds = is_true(fact, self.site.truth())
            if holds is None:
                self.unknown_facts.add(fact)
            if not holds or any(one.command == command for one in self.record.steps_run):
                return count
            began, refusal = time.time(), ""
            for operator in ("alice", "bob")[: max(1, step["operators"])]:
                result = self.site.execute(self.site.binary, *step["command"][1:], f"--as={operator}")
                if result.code not in ACCEPTED:
                    refusal = f"exit code {result.code}: {result.stderr.strip()[-300:]}"
                    break
            self.record.steps_run.append(StepRun(began, time.time(), command, refusal))
            time.sleep(HARM_S)
        return STEPS_MAX

    def drill(self) -> str:
        """Runs a shadow drill. Returns its failure, if any."""
        began, command = time.time(), ("drill", "start", "--kind=shadow", "--require-canary")
        result = self.site.execute(self.site.binary, *command, as_script("drill"))
        if result.code != DONE:
            return (result.stdout + result.stderr)[-800:]
        self.record.passed_drills.append((began, time.time()))
        return ""

    def repair(self) -> None:
        for name in sorted(reversed(self.names), key=lambda name: FAULTS[name].needs_cluster):
            self.site.journal.debug(f"ending {name}")
            if FAULTS[name].needs_cluster:
                until("a centre to serve", lambda: self.serving() or (self.follow_steps() and None))
            FAULTS[name].end(self.watch)
            self.site.faults.discard(name)

        def has_recovered() -> bool:
            if not self.serving():
                self.follow_steps()
            return self.watch.people_log_in()

        until("people to log in after the repair", has_recovered, RECOVERY_S)
        # An answer that stays wrong must be seen for long enough to count.
        with suppress(BenchError):
            until("the answer", lambda: self.record.readings[-1].login["state"] == "yes", HOLD_S)
