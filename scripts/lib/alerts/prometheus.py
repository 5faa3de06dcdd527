"""A Prometheus that runs the shipped rules, with their durations shortened."""

import json
import re
from pathlib import Path
from urllib.parse import urlencode

from identity_bench.processes import BenchError

from .site import BALANCER_METRICS, METRICS, NODES, PORTAL_METRICS, PROMETHEUS, Site, get, until

FILES = Path(__file__).resolve().parents[3] / "deploy/monitoring"
RULES = (FILES / "alerts.yml").read_text()
ALERTS = set(re.findall(r"- alert: Tidemark(\w+)", RULES))
# A window must hold enough failed logins on a slow machine.
WINDOW = "20s"
ALL_UP = "sum(up) == 4"


class Prometheus:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.fired: set[str] = set()
        self.cleared: set[str] = set()

    def start(self) -> None:
        site = self.site
        site.write("alerts.yml", re.sub(r"for: \w+\n", "for: 1s\n", RULES).replace("[10m]", f"[{WINDOW}]"))
        self.configure()
        listen = f"--web.listen-address=127.0.0.1:{site.port + PROMETHEUS}"
        files = ("--config.file=prometheus.yml", "--storage.tsdb.path=series")
        site.launch("prometheus", "prometheus", *files, listen)
        self.await_data(ALL_UP)

    def configure(self, *dropped: str) -> None:
        """Sets the targets, without the `dropped` kinds, as service discovery would."""
        site = self.site
        ports = {
            "nodes": [site.node_port(node, METRICS) for node in NODES],
            "portal": [site.port + PORTAL_METRICS],
            "balancer": [site.port + BALANCER_METRICS],
        }
        targets = ([f"127.0.0.1:{port}" for port in ports[kind] if kind not in dropped] for kind in ports)
        config = (FILES / "prometheus.yml").read_text().replace("15s", "1s")
        site.write("prometheus.yml", re.sub(r"targets: .*", lambda _: f"targets: {next(targets)}", config))
        if "prometheus" in site.processes:
            site.reload("prometheus")

    def query(self, expression: str) -> list[dict[str, str]]:
        """Returns the labels of each result that is a number."""
        page = get(self.site.port + PROMETHEUS, f"/api/v1/query?{urlencode({'query': expression})}")
        return [one["metric"] for one in json.loads(page)["data"]["result"] if one["value"][1] != "NaN"]

    def await_data(self, expression: str) -> None:
        until(expression, lambda: self.query(expression))

    def is_firing(self, alert: str, labels: str = "") -> bool:
        return bool(self.query(f'ALERTS{{alertname="Tidemark{alert}",alertstate="firing",{labels}}}'))

    def fires(self, *alerts: str, labels: str = "") -> None:
        for alert in alerts:
            self.await_data(f'ALERTS{{alertname="Tidemark{alert}",alertstate="firing",{labels}}}')
            self.fired.add(alert)

    def clears(self, *alerts: str, labels: str = "") -> None:
        """An alert also ends when its node stops, so every target must respond."""
        for alert in alerts:
            self.await_data(f'absent(ALERTS{{alertname="Tidemark{alert}",{labels}}}) and on () {ALL_UP}')
            self.cleared.add(alert)

    def await_silence(self) -> None:
        """Waits until no alert has been active for three evaluations.

        A test cluster always has some findings, so `TidemarkFinding` is checked by its code instead.
        """

        def is_silent() -> bool:
            if active := self.query('last_over_time(ALERTS{alertname!="TidemarkFinding"}[3s])'):
                raise BenchError(f"still active: {sorted({labels['alertname'] for labels in active})}")
            return bool(self.query(ALL_UP))

        until("the alerts to end", is_silent)

    def check_names(self) -> None:
        """Checks that every metric of the rules has had data. Their unit tests use made-up series."""
        for name in sorted(set(re.findall(r"\b(?:tidemark|haproxy)_[a-z_]+", RULES))):
            if not self.query(f"count_over_time({name}[1d])"):
                raise BenchError(f"no process has exported {name}")

    def check_dashboard(self) -> None:
        panels = json.loads((FILES / "dashboard.json").read_text())["panels"]
        for target in (target for panel in panels for target in panel["targets"]):
            self.await_data(target["expr"].replace("$job", "tidemark").replace("$__rate_interval", "30m"))
