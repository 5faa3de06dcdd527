"""A Prometheus with the shipped rules, which discovers its targets as it would in Kubernetes."""

import json
import re
from urllib.parse import urlencode

from identity_bench.processes import BenchError
from year.balancer import DEPLOY, EXPORTER
from year.machines import METRICS, NODES

from .site import Site

# The shipped configuration scrapes every 15 s, and this one every second.
SPEED = 15
SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400}
PORT = METRICS + 2


def hastened(rules: str) -> str:
    """Divides each `for` and each range of a query by SPEED."""

    def divide(found: re.Match[str]) -> str:
        return f"{found[1]}{max(1, int(found[2]) * SECONDS[found[3]] // SPEED)}s"

    return re.sub(r"(\bfor: |\[)(\d+)([smhd])\b", divide, rules)


class Prometheus:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.target_count = 0

    def start(self) -> None:
        site = self.site
        site.write("alerts.yml", hastened((DEPLOY / "monitoring/alerts.yml").read_text()))
        self.discover(has_portal=True)
        job = {"job_name": "tidemark", "file_sd_configs": [{"files": ["targets.json"]}]}
        intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        settings = {"global": intervals, "rule_files": ["alerts.yml"], "scrape_configs": [job]}
        site.write("prometheus.yml", json.dumps(settings))
        files = ("--config.file=prometheus.yml", "--storage.tsdb.path=series")
        listen = f"--web.listen-address={site.machines.host('balancer')}:{PORT}"
        site.machines.launch("prometheus", "prometheus", *files, listen)

    def discover(self, has_portal: bool) -> None:
        """A pod that is gone is no target, so even its `up` series ends."""
        others = ["portal"] * has_portal + ["balancer"] * self.site.has_exporter
        targets = [
            {
                "targets": [f"{self.site.machines.host(name)}:{EXPORTER if name == 'balancer' else METRICS}"],
                "labels": {"component": name} if name in others else {},
            }
            for name in (*NODES, *others)
        ]
        self.target_count = len(targets)
        self.site.write("targets.json", json.dumps(targets))

    def query(self, expression: str) -> list[dict[str, str]]:
        page = self.site.machines.get("balancer", PORT, f"/api/v1/query?{urlencode({'query': expression})}")
        if page is None:
            raise BenchError("Prometheus does not respond")
        return [one["metric"] for one in json.loads(page)["data"]["result"]]

    def reaches_all(self) -> bool:
        return len(self.query("up == 1")) == self.target_count

    def critical_alerts(self) -> frozenset[str]:
        firing = self.query('ALERTS{alertstate="firing",severity="critical"}')
        return frozenset(f"{one['alertname']} {one.get('code', '')}".strip() for one in firing)
