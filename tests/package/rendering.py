"""Renders the chart with the values that `tidemark init` writes."""

import json
import os
import subprocess
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/kubernetes/chart"
SITES = ("east", "west", "witness")
REQUIRED = "--set image.repository=registry.example.net:5000/tidemark,jobs.archive.storage=1Gi"
BALANCER = "--set balancer.enabled=true,balancer.image=haproxy:2.6,networkPolicy.clients={trading}"
OPTIONAL = (
    "--set restored=true,portal.ingress.enabled=true,monitoring.enabled=true,service.type=LoadBalancer "
    "--set networkPolicy.sites={192.0.2.0/24},networkPolicy.ingress={proxy},networkPolicy.monitoring={prom} "
    "--set image.pullSecrets={pull},nodeSelector.disk=ssd,storageClass=fast,userId=1000660000 "
    f"--set-file monitoring.rules={ROOT}/deploy/monitoring/alerts.yml {BALANCER}"
)
Result = subprocess.CompletedProcess[str]
# Objects by KIND/NAME.
Objects = dict[str, Any]


def run(line: str, stdin: str = "") -> Result:
    return subprocess.run(line.split(), input=stdin, capture_output=True, text=True, timeout=60, check=False)


def pods(resource: Any) -> Iterator[Any]:
    """The pod, or the template of one, in an object."""
    if isinstance(resource, dict):
        if "containers" in resource.get("spec", {}):
            yield resource
        for value in resource.values():
            yield from pods(value)


def sources(policy: Any) -> dict[str, set[str]]:
    """Maps each port to the components, namespaces and ranges that may connect."""
    allowed: dict[str, set[str]] = {}
    for rule in policy["spec"].get("ingress", []):
        for source in rule["from"]:
            selector = source.get("podSelector") or source.get("namespaceSelector")
            names = selector["matchExpressions"][0]["values"] if selector else [source["ipBlock"]["cidr"]]
            for port in rule["ports"]:
                allowed.setdefault(port["port"], set()).update(names)
    return allowed


class ChartCase(unittest.TestCase):
    folder: Path
    maxDiff = None

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        done = run(
            f"{os.environ['TIDEMARK_BIN']} init --dir {cls.folder} --kubernetes --witness automatic "
            "--portal-url https://login.example.com --scripts drill,backup,archive,restore"
        )
        assert done.returncode == 0, done.stderr

    def helm(
        self, command: str, site: str, flags: str = "", values: Any = None, chart: Path = CHART
    ) -> Result:
        """`values` are passed as a file, in which numbers have another type than with --set."""
        files = f"-f {self.folder}/kubernetes/{site}/values.yaml -f -"
        line = f"helm {command} {chart} --kube-version 1.34.0 -n tidemark-{site} {files} {REQUIRED} {flags}"
        return run(line, json.dumps(values or {}))

    def objects(self, done: Result) -> Objects:
        self.assertEqual(done.returncode, 0, done.stderr)
        found = yaml.load_all(done.stdout, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        return {f"{it['kind']}/{it['metadata']['name']}": it for it in found if it}

    def render(self, site: str, flags: str = "", values: Any = None) -> Objects:
        return self.objects(self.helm("template", site, flags, values))

    def assert_refused(self, site: str, flags: str, words: str, values: Any = None) -> None:
        done = self.helm("template", site, flags, values)
        self.assertNotEqual(done.returncode, 0, f"{flags} {values}")
        self.assertRegex(done.stderr, words)
        self.assertNotIn("error calling", done.stderr)
