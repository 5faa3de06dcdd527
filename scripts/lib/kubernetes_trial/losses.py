"""The loss of a name, a volume, the primary's pods, and both centres."""

import json
import re
from pathlib import Path

from .cluster import approve, kubectl, leader, resources, status_with, wait_until_whole
from .manual import Manual, require, shell


def lost_name(_: Manual) -> None:
    kubectl("west", "delete service/node-6 pod/node-6-0")
    print(status_with("node-6.tidemark-west.svc does not resolve"))
    shell("install-site cluster/kubernetes/west")


def lost_volume(manual: Manual) -> None:
    manual.follow("persistentvolumeclaim/node-5")
    command = manual.block("forward tidemark node replace").partition("forward ")[2].strip()
    print(status_with(command))
    manual.follow("forward tidemark node replace")


def lost_witness(manual: Manual) -> None:
    approve(re.findall(r"tidemark (witness replace .*)", manual.follow("witness init"))[0])


def lost_primary(_: Manual) -> None:
    # A frozen process hands nothing over, and the kubelet then kills it.
    frozen = shell(
        "for pid in $(pgrep -f '^/usr/bin/tidemark serve'); do\n"
        "  if grep -qz '^HOSTNAME=node-[123]-0' /proc/$pid/environ; then kill -STOP $pid; echo $pid; fi\n"
        "done"
    )
    require(len(frozen.split()) == 3, "the primary's three processes are frozen")
    kubectl("east", "scale statefulset node-1 node-2 node-3 --replicas 0")
    kubectl("east", "delete pods --selector app.kubernetes.io/component=node --grace-period 1")
    status_with("Yes, at west")
    shell("install-site cluster/kubernetes/east")
    require("node-" not in kubectl("east", "get pods"), "an update starts no stopped node")


def unattended_reinstatement(_: Manual) -> None:
    kubectl("east", "scale statefulset node-1 node-2 node-3 --replicas 1")
    wait_until_whole()
    require(leader()["centre"] == "west", "west stays the primary")


def restore(manual: Manual) -> None:
    """Restores the backup behind load balancers, as across three Kubernetes clusters."""
    command = (
        "tidemark backup restore $(ls backups/*.backup | tail -n 1) --keys cluster/nodes/1/keys.toml "
        "--operator-requests requests --by alice --reason trial --witness automatic --scripts drill,archive "
        + manual.block("--witness-address").strip()
    )
    shell(
        f"{command} --init clashing --kubernetes tidemark; {command} --init restored --kubernetes tidemark-2"
    )
    refusal = shell("install-site clashing/kubernetes/* --values values.yaml", code=3)
    require("another tidemark cluster" in refusal, "the old cluster's Secrets are not overwritten")
    Path("sites.yaml").write_text(manual.block("external-dns").replace("10.1.0.0", "198.18.0.0"))
    shell(
        "for site in restored/kubernetes/*; do install-site $site --values values.yaml --values sites.yaml "
        "--set jobs.archive.storage=1Gi --kube-context trial; done"
    )
    # The work of a provider's controller, and of ExternalDNS.
    members = resources("services", "app.kubernetes.io/component in (node,witness)")
    for number, (path, service) in enumerate(members.items(), 1):
        namespace, name = path.split("/")
        address = f"198.18.2.{number}"
        patch = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
        shell(f"kubectl -n {namespace} patch service {name} --subresource status --patch '{patch}'")
        host = service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"]
        shell(f"echo {address} {host} >>/etc/hosts")
    manual.follow("tar -C restored")
    manual.follow("-xf operators.tar")
    status_with("has every acknowledged write")
    manual.follow("script approve")
    wait_until_whole()
