"""The balancer and the Ingress, through which callers and people come in."""

import re
import time
from pathlib import Path

from .cluster import kubectl, leader, resources
from .manual import Manual, require, shell, until

BALANCERS = "app.kubernetes.io/component=balancer"
# Ways to write one path, for a controller that matches one spelling and forwards another.
SPELLINGS = (
    "/forward-auth/reports",
    "/forward-auth/%72eports",
    "/forward-auth/reports/../reports",
    "/forward-auth/..%2freports",
    "/forward-auth%2freports",
    "/%66orward-auth/reports",
    "/Forward-Auth/reports",
    "//forward-auth/reports",
    "/./forward-auth/reports",
    "/login/../forward-auth/reports",
    "/login/%2e%2e/forward-auth/reports",
)


def wait_until_balancers_follow() -> None:
    """Every pod must reach all six nodes, and send clients to the primary's three."""
    expected = {"running": ["east"] * 3 + ["west"] * 3, "tidemark": [leader()["centre"]] * 3}

    def follow() -> bool:
        found = resources("pods", BALANCERS)
        for name, pod in found.items():
            metrics = shell(f"curl -sS -m 5 http://{pod['status'].get('podIP')}:8405/metrics")
            for proxy, centres in expected.items():
                # The servers whose names begin with told- are the backups.
                server = r'server="(?!told-)[^"]*(east|west)[^"]*"'
                up = f'haproxy_server_status{{proxy="{proxy}",{server},state="UP"}} 1'
                used = re.findall(up, metrics)
                require(used == centres, f"{proxy} of {name} has nodes in {centres}, not {used}")
        return len(found) == 4

    # CoreDNS caches a name, or its absence, for 30 s.
    until("four balancers follow the nodes", follow, 60)


def changed_balancer(_: Manual) -> None:
    before = set(resources("pods", BALANCERS))
    shell("install-site cluster/kubernetes/* --set balancer.maxConnections=3000")
    # A pod that ignored its signal would stay for 45 s.
    until("every pod is replaced", lambda: not before & set(resources("pods", BALANCERS)), 30)


def balancer_started_without_dns(_: Manual) -> None:
    before = set(resources("pods", BALANCERS))

    def new_pod_status(path: str) -> str:
        pods = [pod for name, pod in resources("pods", BALANCERS).items() if name not in before]
        require(pods, "there is a new pod")
        address = pods[0]["status"].get("podIP", "0.0.0.0")
        return shell(f"curl -sS -m 5 -o /dev/null -w '%{{http_code}}' http://{address}:8404{path}")

    dns = shell("pgrep -x coredns").strip()
    shell(f"kill -STOP {dns}")
    try:
        kubectl("east", "rollout restart deployment/balancer")
        until("HAProxy runs without any name", lambda: new_pod_status("/livez") == "200", 300)
        until("it has no node", lambda: new_pod_status("/startedz") == "503", 10)
        time.sleep(10)
        require(before <= set(resources("pods", BALANCERS)), "it replaces no working pod")
    finally:
        shell(f"kill -CONT {dns}")
    returned = time.monotonic()
    until("it reaches a node", lambda: new_pod_status("/startedz") == "200", 10)
    print(f"ok: a balancer reached a node {time.monotonic() - returned:.1f} s after DNS returned")
    kubectl("east", "rollout status deployment/balancer --timeout 2m")


def ingress(manual: Manual) -> None:
    Path("ingress.yaml").write_text(manual.block("className"))
    shell(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=login.example.net -keyout tls.key -out tls.crt\n"
        "kubectl --namespace tidemark-east create secret tls portal-tls --cert tls.crt --key tls.key\n"
        "install-site cluster/kubernetes/east --values ingress.yaml"
    )

    def published(path: str) -> str:
        return shell(
            "curl -sS -m 10 --path-as-is --cacert tls.crt --connect-to ::127.0.0.1:443 "
            f"-w ' %{{http_code}}' 'https://login.example.net{path}'"
        )

    until("the portal is published", lambda: published("/").endswith(" 200"))
    # This portal protects no application, and only the check itself reports that.
    checked = "no such [[application]]"
    inside = shell("curl -sS -m 10 http://portal.tidemark-east.svc.cluster.local:8400/forward-auth/reports")
    require(checked in inside, "a proxy in the cluster reaches the check")
    for path in SPELLINGS:
        response = published(path)
        require(checked not in response and response[-3:] in ("400", "404"), f"{path} is refused: {response}")
