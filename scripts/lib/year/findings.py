"""Everything that operators can see: alerts, `status` and `doctor`, as lines of text."""

import math
import operator
import re
from collections import defaultdict

from .balancer import DEPLOY
from .cli import ANY
from .machines import METRICS, NODES
from .world import World

# The shipped rules that begin by comparing one metric with a constant, here over all nodes.
# `doctor` covers the other conditions.
RULES = re.findall(
    r"alert: (\w+)\n +expr: (?:\|\n +)?(?:(max|min|sum) by \([^)]*\) \()?(tidemark_\w+)"
    r"(?: (?:and|unless) on \(job, instance\) tidemark:\w+(?:\n +unless \(.*?\))?)?\)? (==|>) ([\d *]+)\n",
    (DEPLOY / "monitoring/alerts.yml").read_text(),
)


def alerts(world: World) -> list[str]:
    firing = []
    samples: dict[str, list[float]] = defaultdict(list)
    for node in NODES:
        text = world.machines.get(node, METRICS, "/metrics") if node not in world.machines.broken else None
        if text is None:
            # The alert's runbook says to read the log's last line.
            last_line = world.machines.log(node).read_text().splitlines()[-1:]
            firing.append(f"alert TidemarkNodeDown: node {node}: {last_line}")
        for metric, value in re.findall(r"(?m)^(\w+)(?:\{.*\})? (\S+)$", text or ""):
            samples[metric].append(float(value))
    for name, aggregate, metric, comparison, constant in RULES:
        values = samples[metric]
        if values and aggregate:
            values = [{"max": max(values), "min": min(values), "sum": sum(values)}[aggregate]]
        compare = operator.eq if comparison == "==" else operator.gt
        if any(compare(value, math.prod(map(int, constant.split("*")))) for value in values):
            firing.append(f"alert {name}")
    return firing


def alerts_and_status(world: World) -> list[str]:
    found = alerts(world)
    status = world.cli.run("status --timeout=5s", ANY)
    if not status.has_data():
        return [*found, f"status failed: {status.stderr}"]
    document = status.json()
    # Both lists start with the findings that affect the verdict.
    pairs = zip(document["reasons"], document["findings"], strict=False)
    return found + [f"status: {reason}" for reason, finding in pairs if finding["impact"] != "note"]


def doctor(world: World) -> list[str]:
    result = world.cli.run("doctor --timeout=5s", ANY)
    if not result.has_data():
        return [f"doctor failed: {result.stderr}"]
    return [
        f"doctor {check['check']}: {check['found']}; next: {check['next']}"
        for check in result.json()["checks"]
        if check["verdict"] != "OK" and check["check"] != "status"
    ]
