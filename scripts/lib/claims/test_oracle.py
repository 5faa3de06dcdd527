"""Plants a wrong claim of each kind in a record, and expects the oracle to find it, and only it."""

import unittest
from dataclasses import replace
from datetime import UTC, datetime

from year.machines import CENTRES, MEMBERS

from .cases import PAIR_COUNT, pairs
from .oracle import Check, parts_to_start, violations
from .play import is_true
from .prometheus import hastened
from .record import (
    CODES_PAUSED,
    GRPC,
    PAGES,
    Alerts,
    Attempt,
    Cutoff,
    Json,
    Loss,
    Reading,
    Record,
    StepRun,
    Truth,
)

EVERYTHING = frozenset({*MEMBERS, "portal", "balancer"})
SECONDS, OUTAGE = range(100), range(30, 60)


def reading(
    at: int, state: str = "yes", exit_code: int = 0, step: Json | None = None, **finding: str
) -> Reading:
    answers = {"login": {"state": state, "text": state}, "next": step}
    findings = [{"code": "", "impact": "attention", "observed": "", "effect": "", "next": None, **finding}]
    return Reading(at, at + 0.1, exit_code, {"answers": answers, "findings": findings if finding else []})


def event(start: int, seconds: float | None, outage: str = "measured") -> Json:
    time, figure = str(datetime.fromtimestamp(start, UTC)), seconds and seconds * 1000
    return {"kind": "outage", "time": time, "ended": None, "outage": outage, "outage_ms": figure}


def honest(outage: range = OUTAGE, failure: str = "UNAVAILABLE") -> Record:
    """A record in which the nodes stop serving for a while, and every claim is true."""
    record = Record(history=[event(outage[0], len(outage))] if outage else [])
    for at in SECONDS:
        is_down = at in outage
        record.attempts += [Attempt(kind, at, at + 0.1, failure * is_down) for kind in (GRPC, PAGES)]
        record.truths.append(Truth(at, EVERYTHING, serving=frozenset(() if is_down else {"east"})))
        record.readings.append(reading(at, "no", 6) if is_down else reading(at))
        record.alerts.append(Alerts(at, frozenset({"Down"} if is_down else ())))
    return record


def claiming(record: Record, seconds: range, state: str, exit_code: int = 0, **finding: str) -> Record:
    for at in seconds:
        record.readings[at] = reading(at, state, exit_code, None, **finding)
    return record


def printing(text: str, command: str = "", stopped: tuple[str, ...] = ()) -> Record:
    record = honest(range(0))
    record.truths = [replace(one, running=EVERYTHING.difference(stopped)) for one in record.truths]
    record.readings[50] = reading(50, step={"text": text, "command": command.split()})
    return record


class OracleTest(unittest.TestCase):
    def expect(self, record: Record, *checks: Check) -> None:
        self.assertEqual([check for check, _ in violations(record)], list(checks), violations(record))

    def test_true_claims_pass(self) -> None:
        self.expect(honest())

    def test_the_first_answer_may_lag_for_15_seconds_and_no_longer(self) -> None:
        self.expect(claiming(honest(), range(30, 45), "yes"))
        self.expect(claiming(honest(), range(30, 47), "yes"), Check.ANSWER)
        self.expect(claiming(honest(), range(60, 77), "no", 6), Check.ANSWER)
        self.expect(claiming(honest(), range(60, 77), "unknown", 6), Check.ANSWER)

    def test_the_status_page_is_held_to_the_same_limit(self) -> None:
        self.expect(replace(honest(), page_readings=honest().readings))
        self.expect(replace(honest(), page_readings=[reading(at) for at in SECONDS]), Check.ANSWER)

    def test_yes_is_wrong_if_only_one_kind_of_client_fails(self) -> None:
        record = claiming(honest(), OUTAGE, "yes")
        record.attempts = [replace(one, failure="") if one.kind == PAGES else one for one in record.attempts]
        self.expect(record, Check.ANSWER)

    def test_yes_in_a_pause_of_codes_needs_its_finding(self) -> None:
        self.expect(claiming(honest(failure=CODES_PAUSED), OUTAGE, "yes", code=CODES_PAUSED))
        self.expect(claiming(honest(failure=CODES_PAUSED), OUTAGE, "yes"), Check.ANSWER)
        self.expect(claiming(honest(), OUTAGE, "yes", code=CODES_PAUSED), Check.ANSWER)

    def test_no_needs_exit_code_6(self) -> None:
        self.expect(claiming(honest(), OUTAGE, "no-as-planned"), Check.EXIT_CODE)

    def test_an_outage_needs_an_alert_that_did_not_fire_before(self) -> None:
        for names in (frozenset[str](), frozenset({"Degraded"})):
            self.expect(replace(honest(), alerts=[Alerts(at, names) for at in SECONDS]), Check.ALERT)

    def test_a_prediction_must_name_the_centre_the_operators_and_the_wait(self) -> None:
        def after(serving: str | None, is_unattended: bool, **claims: object) -> Record:
            prediction = {"part": "primary", "name": "east", "text": ""}
            claims = {**prediction, "serving_centre": "west", "operators": 0, **claims}
            return replace(honest(), losses=[Loss(30, claims, serving, is_unattended, 0, until=70)])

        self.expect(after("west", True, outage_seconds=30))
        self.expect(after("west", False, operators=2))
        self.expect(after(None, False, serving_centre=None))
        self.expect(after("west", True, serving_centre=None, text="cannot know: it depends"))
        for wrong in (
            after("west", True, outage_seconds=15),
            after("east", True),
            after("west", False),
            after("west", True, operators=2),
            after(None, False, operators=2),
            after("west", False, serving_centre=None),
        ):
            self.expect(wrong, Check.PREDICTION)

    def test_a_step_must_not_start_what_runs(self) -> None:
        self.expect(printing("start node 4, 5, 6 of west"), Check.NEEDLESS_STEP)
        self.expect(printing("start node 4, 5, 6 of west", stopped=CENTRES["west"]))
        self.expect(printing("start the witness"), Check.NEEDLESS_STEP)

    def test_a_witness_that_no_node_reaches_may_be_taken_for_stopped(self) -> None:
        record = printing("start the witness")
        record.truths = [replace(one, linked_to_witness=frozenset()) for one in record.truths]
        self.expect(record)

    def test_parts_are_recognised_by_number_host_and_centre(self) -> None:
        for text, parts in {
            "start node 4001 of west, or restart it; then start the witness": {"node 1", "witness"},
            "Start 127.0.0.4:7443 of west. Check east": {"node 4"},
            "start the nodes of east, and check the witness": {"east"},
            "restart node 4; do not start west": set(),
        }.items():
            self.assertEqual(parts_to_start(text, {"127.0.0.4": "node 4"}), parts, text)

    def test_a_dangerous_command_needs_a_part_that_is_lost(self) -> None:
        for command, centre in (
            ("tidemark node replace 4", "west"),
            ("tidemark witness override --accept-split-brain --node 1", "west"),
            ("tidemark centre promote --to west --accept-split-brain", "east"),
        ):
            self.expect(printing("", command), Check.HARMFUL_STEP)
            self.expect(printing("", command, stopped=CENTRES[centre]))

    def test_a_command_that_ran_must_be_accepted_and_keep_logins_working(self) -> None:
        self.expect(replace(honest(), steps_run=[StepRun(10, 11, "a"), StepRun(40, 41, "b")]))
        self.expect(replace(honest(), steps_run=[StepRun(10, 11, "a", "exit code 3")]), Check.REFUSED_STEP)
        self.expect(replace(honest(), steps_run=[StepRun(28, 29, "a")]), Check.HARMFUL_STEP)

    def test_a_command_runs_only_if_its_fact_is_known_to_be_true(self) -> None:
        fact = "every node of east is powered off"
        self.assertIs(is_true(fact, Truth(0, frozenset({"4"}))), True)
        self.assertIs(is_true(fact, Truth(0, frozenset({"3", "4"}))), False)
        self.assertIsNone(is_true("the moon is full", Truth(0, EVERYTHING)))

    def test_a_refused_job_needs_a_finding_above_a_note(self) -> None:
        record = replace(honest(range(0)), job_refusals=[10, 18, 26])
        self.expect(record, Check.JOB)
        self.expect(claiming(record, SECONDS, "yes", observed="script/backup", impact="note"), Check.JOB)
        self.expect(claiming(record, SECONDS, "yes", observed="script/backup is refused"))

    def test_history_must_list_an_outage_with_its_length_or_a_true_bound(self) -> None:
        for events in ([event(30, 31)], [event(30, 50, "at-most")], [event(30, 10), event(40, 20)]):
            self.expect(replace(honest(), history=events))
        for events in (
            [],
            [event(30, 26)],
            [event(30, 34)],
            [event(30, 20, "at-most")],
            [event(30, None, "unknown")],
            [event(30, 30), event(80, 10)],
        ):
            self.expect(replace(honest(), history=events), Check.HISTORY)

    def test_an_outage_does_not_begin_before_its_fault(self) -> None:
        record = replace(honest(), history=[event(35, 25)])
        self.expect(record, Check.HISTORY)
        record.attempts = [replace(one, ended=36) if 30 <= one.began < 35 else one for one in record.attempts]
        record.truths[35:] = [replace(one, faults=frozenset({"link-cut"})) for one in record.truths[35:]]
        self.expect(record)

    def test_history_need_not_list_an_outage_of_the_balancer(self) -> None:
        record = replace(honest(), history=[])
        record.truths = [replace(one, serving=frozenset({"east"})) for one in record.truths]
        self.expect(record)
        record.truths = [replace(one, faults=frozenset({"front-end-retired"})) for one in record.truths]
        self.expect(record, Check.HISTORY)

    def test_cutting_off_the_last_front_end_needs_a_warning(self) -> None:
        self.expect(replace(honest(), cutoffs=[Cutoff("retire", "it is the last front end of ccms")]))
        self.expect(replace(honest(), cutoffs=[Cutoff("retire", "retired front-end/web-1")]), Check.WARNING)

    def test_a_drill_must_not_pass_in_an_outage(self) -> None:
        self.expect(replace(honest(), passed_drills=[(10, 20)]))
        self.expect(replace(honest(), passed_drills=[(40, 50)]), Check.DRILL)

    def test_a_seed_always_gives_the_same_pairs(self) -> None:
        self.assertEqual(pairs(7), pairs(7))
        self.assertNotEqual(pairs(7), pairs(8))
        self.assertEqual(len(set(pairs(7))), PAIR_COUNT)

    def test_the_rules_keep_their_proportions(self) -> None:
        self.assertEqual(hastened("for: 2m\nrate(x[10m]) for: 5s"), "for: 8s\nrate(x[40s]) for: 1s")
