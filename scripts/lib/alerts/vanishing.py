"""Checks that no rule goes silent when the thing that it watches disappears with its series.

Every metric in the rules must belong to a source, and each source has an alert for its own
disappearance. promtool then removes one source at a time, for longer than any rule looks back.
"""

import json
import re
import tempfile
from dataclasses import dataclass
from pathlib import Path

from identity_bench.processes import BenchError, run

from .prometheus import FILES, RULES

STEP_MINUTES = 30
UNIT_MINUTES = {"s": 1 / 60, "m": 1, "h": 60, "d": 1_440, "w": 10_080}


@dataclass(frozen=True)
class Source:
    """A kind of process, the names of its metrics, and its series while all is well."""

    metrics: str
    series: tuple[str, ...]
    alert: str
    severity: str = "critical"


def target(component: str, *metrics: str) -> tuple[str, ...]:
    labels = f'job="tidemark",instance="{component or "node"}",component="{component}"'
    return tuple(metric.replace("{", f"{{{labels},") for metric in metrics)


# The first match counts. The witness is no target: the nodes export its state.
SOURCES = {
    "prober": Source(
        "tidemark_address_.*", target("portal", "tidemark_address_reachable{}"), "ProbesMissing", "warning"
    ),
    "portal": Source("tidemark_portal_.*", target("portal", "up{}", "tidemark_portal_ready{}"), "PortalDown"),
    "balancer": Source(
        "haproxy_.*",
        target("balancer", "up{}", 'haproxy_backend_active_servers{proxy="tidemark"}'),
        "BalancersDown",
    ),
    "node": Source(
        "tidemark_.*", target("", "up{}", "tidemark_ready{}", "tidemark_serving{}"), "ClusterDown"
    ),
}


def expressions() -> dict[str, str]:
    rules = re.findall(r"- (?:alert|record): (\S+)\n +expr: (.*\n(?: {10}.*\n)*)", RULES)
    if len(rules) != len(re.findall(r"(?m)^ +- (alert|record):", RULES)):
        raise BenchError("a rule's `expr` does not follow its name")
    return dict(rules)


def check_sources(rules: dict[str, str]) -> None:
    """A metric has an underscore in its name, and is no function, label or label value."""
    for name, expression in rules.items():
        bare = re.sub(r'"[^"]*"|\{[^}]*\}|\b(by|on|without|ignoring|group_left) \([^)]*\)', " ", expression)
        for metric in re.findall(r"(?<![\w:])[a-z]+_\w+(?![\w(:])", bare):
            if not any(re.fullmatch(source.metrics, metric) for source in SOURCES.values()):
                raise BenchError(f"{name} uses {metric}; add its source to scripts/lib/alerts/vanishing.py")


def scenario(name: str, values: dict[str, str], firing: list[Source], minutes: int) -> dict[str, object]:
    alerts = [f'{{alertname="Tidemark{one.alert}",severity="{one.severity}"}}' for one in firing]
    return {
        "name": name,
        "interval": f"{STEP_MINUTES}m",
        "input_series": [
            {"series": series, "values": values[source]}
            for source in values
            for series in SOURCES[source].series
        ],
        "promql_expr_test": [
            {
                "expr": 'count by (alertname, severity) (ALERTS{alertstate="firing",job="tidemark"})',
                "eval_time": f"{at}m",
                "exp_samples": [{"labels": labels, "value": 1} for labels in alerts],
            }
            for at in (5 * STEP_MINUTES, minutes)
        ],
    }


def check_vanishing() -> None:
    rules = expressions()
    check_sources(rules)
    windows = re.findall(r"\[(\d+)([smhdw])", RULES)
    steps = 3 * int(max(int(count) * UNIT_MINUTES[unit] for count, unit in windows) / STEP_MINUTES) + 6
    minutes, stays, vanishes = steps * STEP_MINUTES, f"1x{steps}", "1 1 stale"
    tests = [scenario("an installation with only nodes", {"node": stays}, [], minutes)]
    for name, source in SOURCES.items():
        values = dict.fromkeys(SOURCES, stays) | {name: vanishes}
        tests.append(scenario(f"every {name} vanishes", values, [source], minutes))
    document = {
        "rule_files": [str(FILES / "alerts.yml")],
        "evaluation_interval": f"{STEP_MINUTES}m",
        "tests": tests,
    }
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "vanishing.yml")
        path.write_text(json.dumps(document))
        run("promtool", "test", "rules", path)
    print(f"{len(rules)} rules read {len(SOURCES)} sources, and an alert fires when one of those vanishes")
