"""Compares the claims in a record with the clients' experience. It knows nothing about versions."""

import itertools
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from year.machines import CENTRES, other

from .record import CODES_PAUSED, GRPC, PAGES, Attempt, Json, Loss, Reading, Record, Truth

# How long a claim may lag behind the facts.
LAG_S = 15
# How far a figure of `history` may be off.
FIGURE_S = 2
# The longest `for` of a paging rule takes 4 s here, and Prometheus up to 8 s to drop a target.
ALERT_S = 20
# How long after a step logins must still work, if they did before.
HARM_S = 5
# The nodes cannot see these faults, which stop one kind of client each.
UNSEEN = {GRPC: {"balancer-stopped", "balancer-disabled"}, PAGES: {"portal-gone"}}
CALLER_FAULTS = {"front-end-retired", "back-end-retired", "front-end-expired", "back-end-expired"}


class Check(StrEnum):
    ANSWER = "first-answer"
    EXIT_CODE = "exit-code"
    PREDICTION = "prediction"
    NEEDLESS_STEP = "needless-step"
    HARMFUL_STEP = "harmful-step"
    REFUSED_STEP = "refused-step"
    ALERT = "alert"
    JOB = "job"
    HISTORY = "history"
    WARNING = "warning"
    DRILL = "drill"


Violations = Iterator[tuple[Check, str]]


def violations(record: Record) -> list[tuple[Check, str]]:
    checks = (answers, predictions, printed_steps, steps_run, alerts, jobs, history, warnings, drills)
    return list(dict.fromkeys(found for check in checks for found in check(record)))


def lasting(readings: list[Reading], is_wrong: Callable[[Reading], bool]) -> Iterator[tuple[Reading, float]]:
    """Yields the last reading and the length of each run of wrong readings that exceeds the lag."""
    for wrong, group in itertools.groupby(readings, is_wrong):
        run = list(group)
        if wrong and (seconds := run[-1].ended - run[0].ended) > LAG_S:
            yield run[-1], seconds


def answers(record: Record) -> Violations:
    def disagrees(reading: Reading) -> bool:
        failures = set(record.failures_at(reading.ended))
        # "Yes" is true during a pause of codes, if it comes with that exception.
        if any(finding["code"] == CODES_PAUSED for finding in reading.findings):
            if failures == {CODES_PAUSED}:
                return False
        return bool(reading.login["state"] == "yes") == bool(failures)

    def is_too_mild(reading: Reading) -> bool:
        # The service is always open, so no hours are planned.
        return reading.login["state"] in ("no", "no-as-planned") and reading.exit_code != 6

    sources = {"status": record.readings, "from west": record.west_readings, "the page": record.page_readings}
    for source, readings in sources.items():
        for reading, seconds in lasting(readings, disagrees):
            failures = "; ".join(record.failures_at(reading.ended))[:120]
            experience = f"logins failed ({failures})" if failures else "people logged in"
            yield Check.ANSWER, f'{source}: "{reading.login["text"]}" for {seconds:.0f} s, while {experience}'
    for reading, seconds in lasting(record.readings, is_too_mild):
        yield Check.EXIT_CODE, f'"{reading.login["text"]}" with {reading.exit_code}, for {seconds:.0f} s'


def predictions(record: Record) -> Violations:
    for loss in record.losses:
        if result := contradiction(record, loss):
            yield Check.PREDICTION, f'{loss.prediction["name"]}: "{loss.prediction["text"]}", but {result}'


def contradiction(record: Record, loss: Loss) -> str | None:
    prediction = loss.prediction
    if "cannot know" in prediction["text"]:
        return None
    centre, needs_operators = prediction["serving_centre"], prediction["operators"] > 0
    how = "by itself" if loss.is_unattended else "after the printed step"
    result = f"{loss.serving} served {how}" if loss.serving else "nobody served"
    if needs_operators and prediction["part"] == "link" and not (loss.serving or loss.commands_run):
        # Both centres run, so the operators repair the link, and no command's fact is true.
        return None
    if loss.serving != centre or (centre and needs_operators == loss.is_unattended):
        return result
    limit = prediction.get("outage_seconds")
    if limit is not None and not record.failures_at(loss.at - 1):
        failed = [one.began for one in record.attempts if one.failure and loss.at <= one.began <= loss.until]
        if failed and max(failed) - loss.at > limit + 1:
            return f"logins failed after {max(failed) - loss.at:.0f} s, and its limit was {limit} s"
    return None


def healthy_parts(truth: Truth) -> set[str]:
    """The parts that work, and that the operator's machine can know to work."""
    parts = {f"node {name}" for name in truth.running if name.isdigit()}
    centres = {name for name, nodes in CENTRES.items() if truth.running.intersection(nodes)}
    parts |= {name for name, nodes in CENTRES.items() if truth.running.issuperset(nodes)}
    if "witness" in truth.running and centres & truth.linked_to_witness:
        parts.add("witness")
    if not truth.faults & UNSEEN[GRPC]:
        parts |= truth.running & {"balancer"}
    return parts | (truth.running & {"portal"})


def parts_to_start(text: str, hosts: dict[str, str]) -> set[str]:
    text = re.sub(r"\d+(?:\.\d+){3}(?::\d+)?", lambda at: hosts.get(at[0].partition(":")[0], ""), text)
    parts: set[str] = set()
    for clause in re.findall(r"(?i)(?<!not )\bstart ((?:(?!, or |, and | if |, which )[^;:.])*)", text):
        numbers = {int(number) % 1000 for number in re.findall(r"\b\d+\b", clause) if "node" in clause}
        named = set(re.findall(r"\b(?:witness|portal|balancer)\b", clause))
        parts |= {f"node {number}" for number in numbers} | named or set(re.findall("east|west", clause))
    return parts


def part_at_risk(command: list[str]) -> str | None:
    """Returns the part that must be lost for the command to be harmless."""
    line = " ".join(command)
    if found := re.match(r"tidemark node (?:replace|remove) (\d+)", line):
        return f"node {int(found[1]) % 1000}"
    if re.match(r"tidemark witness (override|remove .*--accept-split-brain)", line):
        node = re.search(r"--node (\d+)", line)
        return "east" if node and str(int(node[1]) % 1000) in CENTRES["west"] else "west"
    if found := re.match(r"tidemark centre promote --to (\w+) .*--accept-split-brain", line):
        return other(found[1])
    return None


def printed_steps(record: Record) -> Violations:
    for reading in (*record.readings, *record.west_readings):
        truths = record.truths_between(reading.began - LAG_S, reading.ended + 1)
        if not truths:
            continue
        healthy = set.intersection(*map(healthy_parts, truths))
        for step in reading.steps:
            if running := parts_to_start(step["text"], record.hosts) & healthy:
                yield Check.NEEDLESS_STEP, f'"{step["text"]}", although {", ".join(sorted(running))} ran'
            if (part := part_at_risk(step["command"])) in healthy:
                yield Check.HARMFUL_STEP, f"`{' '.join(step['command'])}`, although {part} was healthy"


def steps_run(record: Record) -> Violations:
    for step in record.steps_run:
        if step.refusal:
            yield Check.REFUSED_STEP, f"`{step.command}`: {step.refusal}"
        elif not record.failures_at(step.began):
            if failures := set(record.failures_at(step.ended + HARM_S - 1)) - {CODES_PAUSED}:
                yield Check.HARMFUL_STEP, f"`{step.command}` stopped logins: {'; '.join(sorted(failures))}"


def alerts(record: Record) -> Violations:
    def is_down(at: float) -> bool:
        return bool(set(record.failures_at(at)) - {CODES_PAUSED})

    for down, group in itertools.groupby(sorted(one.began for one in record.attempts), is_down):
        times = list(group)
        if down and times[-1] - times[0] > ALERT_S:
            # An alert about an earlier fault does not tell anybody of this outage.
            earlier = [one.names for one in record.alerts if one.at < times[0]][-1:]
            fired = {name for one in record.alerts if times[0] <= one.at <= times[-1] for name in one.names}
            if not fired.difference(*earlier):
                yield Check.ALERT, f"no critical alert fired in an outage of {times[-1] - times[0]:.0f} s"


def jobs(record: Record) -> Violations:
    def is_silent(reading: Reading) -> bool:
        is_refused = any(0 <= reading.ended - at <= LAG_S for at in record.job_refusals)
        texts = (one["observed"] + one["effect"] for one in reading.findings if one["impact"] != "note")
        return is_refused and not any("backup" in text for text in texts)

    for _, seconds in lasting(record.readings, is_silent):
        yield Check.JOB, f"the backup job was refused for {seconds:.0f} s, and no finding named it"


@dataclass(frozen=True)
class Gap:
    """The time between two logins that worked. An outage in it lasted from `least_s` to `most_s`."""

    start: float
    end: float
    failed: list[Attempt]
    least_s: float

    @property
    def most_s(self) -> float:
        return self.end - self.start


def gaps(record: Record, kind: str) -> Iterator[Gap]:
    attempts = record.attempts_of(kind)
    onsets = [now.at for last, now in itertools.pairwise(record.truths) if now.faults - last.faults]
    worked = [index for index, one in enumerate(attempts) if not one.failure]
    for before, after in itertools.pairwise(worked):
        failed, least_s = attempts[before + 1 : after], 0.0
        if failed:
            # A slow login can begin before the fault that ends it.
            start = max([failed[0].began, *(at for at in onsets if at <= failed[0].ended)])
            least_s = failed[-1].began - start
        yield Gap(attempts[before].began, attempts[after].ended, failed, least_s)


def span(event: Json) -> tuple[float, float]:
    start, end = (datetime.fromisoformat(event[key] or event["time"]) for key in ("time", "ended"))
    # The times are cut to whole seconds.
    return start.timestamp(), end.timestamp() + 1


def nodes_knew(record: Record, gap: Gap) -> bool:
    """Whether nodes ran, and either none of them served or they refused the only caller."""
    truths = record.truths_between(gap.failed[0].began, gap.failed[-1].began)
    known = [one for one in truths if any(map(str.isdigit, one.running))]
    known = [one for one in known if not one.serving or one.faults & CALLER_FAULTS]
    return bool(known) and known[-1].at - known[0].at > FIGURE_S


def history(record: Record) -> Violations:
    faults = {fault for truth in record.truths for fault in truth.faults}
    kind = next((kind for kind in (GRPC, PAGES) if not faults & UNSEEN[kind]), None)
    if record.history is None or kind is None:
        return
    events = [one for one in record.history if one["outage"] not in (None, "none") and one["outage_ms"] != 0]
    quiet = list(gaps(record, kind))
    for gap in (one for one in quiet if one.least_s > FIGURE_S):
        listed = [one for one in events if span(one)[0] <= gap.end and gap.start <= span(one)[1]]
        events = [one for one in events if one not in listed]
        experience = f"an outage of {gap.least_s:.0f} to {gap.most_s:.0f} s ({gap.failed[0].failure[:80]})"
        if not listed and nodes_knew(record, gap):
            yield Check.HISTORY, f"it lacks {experience}"
        elif listed and not fits(listed, gap):
            yield Check.HISTORY, f"it has {' and '.join(map(described, listed))} for {experience}"
    for event in events:
        start, end = span(event)
        longest = max((one.most_s for one in quiet if start <= one.end and one.start <= end), default=None)
        if longest and event["outage"] != "at-most" and (event["outage_ms"] or 0) / 1000 > longest + FIGURE_S:
            yield Check.HISTORY, f"it has {described(event)}, but logins paused for at most {longest:.0f} s"


def described(event: Json) -> str:
    figure = "" if event["outage_ms"] is None else f" {event['outage_ms'] / 1000:.1f} s"
    return f"{event['kind']} ({event['outage']}{figure})"


def fits(events: list[Json], gap: Gap) -> bool:
    """Several events may share an outage, or one of them may span the others."""
    if any(one["outage_ms"] is None for one in events):
        return False
    figures = [one["outage_ms"] / 1000 for one in events]
    most_s = float("inf") if any(one["outage"] == "at-most" for one in events) else gap.most_s
    return any(gap.least_s - FIGURE_S <= one <= most_s + FIGURE_S for one in (sum(figures), max(figures)))


def warnings(record: Record) -> Violations:
    for cutoff in record.cutoffs:
        if not re.search(r"(?i)\b(last|only|no|no other) (\w+ )?(front|back)[ -]end", cutoff.output):
            yield Check.WARNING, f"`{cutoff.command}` does not say that it cuts the last one off"


def drills(record: Record) -> Violations:
    for began, ended in record.passed_drills:
        if record.failures_at(began) and record.failures_at(ended):
            yield Check.DRILL, "a shadow drill passed while people could not log in"
