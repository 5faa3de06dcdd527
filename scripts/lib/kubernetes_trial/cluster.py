"""Reads the state of tidemark and of its pods, as an operator would."""

import json
from typing import Any

from .manual import shell, until


def kubectl(site: str, arguments: str, code: int = 0) -> str:
    return shell(f"kubectl --namespace tidemark-{site} {arguments}", code=code)


def resources(kind: str, selector: str = "tidemark/cluster") -> dict[str, Any]:
    """By `NAMESPACE/NAME`."""
    items = json.loads(shell(f"kubectl get {kind} -A --selector '{selector}' --output json"))["items"]
    return {"{namespace}/{name}".format(**item["metadata"]): item for item in items}


def pods() -> dict[str, Any]:
    return resources("pods", "tidemark/member")


def incarnations() -> set[str]:
    return {pod["metadata"]["uid"] for pod in pods().values()}


def tidemark(arguments: str, operator: str = "alice") -> str:
    return shell(f"forward tidemark {arguments}", operator)


def approve(arguments: str) -> None:
    for operator in ("alice", "bob"):
        tidemark(arguments, operator)


def status() -> Any:
    # Its exit code is its verdict.
    return json.loads(tidemark("status --output json --timeout 5s || true"))


def status_with(words: str) -> str:
    """Waits until the status has these words, and returns it."""

    def read() -> str:
        text = tidemark("status --nodes --timeout 5s || true")
        return text if words in " ".join(text.split()) else ""

    return until(f"the status says {words!r}", read)


def leader() -> Any:
    return next(line for line in status()["lines"] if line["line_role"] == "leader")


def wait_until_whole() -> None:
    def is_whole() -> bool:
        shell("kubectl wait -A --for condition=Ready pods --selector tidemark/member --timeout 10s")
        found = status()
        witness = found.get("witness") or {}
        return (
            witness.get("grant") == "none"
            and not (witness["problem"] or witness["automatic_blocker"] or found["unreachable"])
            and found["answers"]["protection"]["state"] == found["answers"]["login"]["state"] == "yes"
        )

    until("the cluster is whole", is_whole, 300)


def evict(site: str, pod: str, code: int = 0) -> str:
    body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    path = f"/api/v1/namespaces/tidemark-{site}/pods/{pod}/eviction"
    return kubectl(site, f"create --raw {path} --filename - <<<'{body}'", code)
