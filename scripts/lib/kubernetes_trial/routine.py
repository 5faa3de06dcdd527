"""The installation, and the work that must cause no promotion and log nobody out."""

import base64
import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .cluster import (
    approve,
    evict,
    incarnations,
    kubectl,
    leader,
    pods,
    resources,
    status_with,
    tidemark,
    wait_until_whole,
)
from .manual import OPERATORS, Manual, home, require, shell, until

RESTART = "restart tidemark-east"


def install(manual: Manual) -> None:
    manual.follow("skopeo copy")
    manual.follow("certificate request")
    shell(f"mkdir requests; cp {Path.home()}/*/tidemark/operators/*.csr requests")
    manual.follow("init --dir cluster")
    # The trial has no ingress controller, so the portal's URL leads nowhere.
    shell("sed -i 's/^portals = .*/portals = []/' cluster/profile.toml cluster/*/*.profile.toml")
    shell("tar -C cluster -cf operators.tar ca/peer.pem operators")
    blocks = ("repository:", "spread:", "podLabels:", "balancer:")
    Path("values.yaml").write_text("".join(map(manual.block, blocks)))
    shell("sed -i 's/127.0.0.1/198.18.0.1/' cluster/portal.toml")
    manual.follow("--values values.yaml")
    manual.follow("-xf operators.tar")
    status_with("has every acknowledged write")
    manual.follow("script approve")
    shadow_drill(manual)

    secrets = resources("secrets").values()
    stored = b"".join(base64.b64decode(value) for secret in secrets for value in secret["data"].values())
    require(Path("cluster/nodes/1/node.key").read_bytes() in stored, "the Secrets were read")
    for key in (
        *Path("cluster/ca").glob("*.key"),
        *(home(o) / f"tidemark/operators/{o}.key" for o in OPERATORS),
    ):
        require(key.read_bytes() not in stored, f"{key} is in no Secret")
    threads = shell("cat /proc/$(pgrep -n -f '^/usr/bin/tidemark serve')/task/*/comm")
    require(threads.count("hash") == 1, f"a limit of one CPU gives one hashing thread:\n{threads}")


def shadow_drill(manual: Manual) -> None:
    require("PASS" in manual.follow("helm test"), "the drill passes")


def eviction_of_the_leader(_: Manual) -> None:
    node = leader()["node"]
    name = f"tidemark-east/node-{node}-0"
    address = pods()[name]["status"]["podIP"]
    evict("east", f"node-{node}-0")
    require("disruption budget" in evict("east", f"node-{node % 3 + 1}-0", 1), "a second eviction is refused")
    until(
        "the pod has a new address",
        lambda: pods().get(name, {}).get("status", {}).get("podIP", address) != address,
    )


def restart(manual: Manual, before: set[str]) -> None:
    require(incarnations() == before, "helm upgrade restarts no pod")
    order = re.findall(r"\((.*)\)", manual.follow(RESTART))
    expected = ["secondary"] * 3 + ["primary"] * 3 + ["witness"] + ["portal"] * 4
    require([role.split(",")[0] for role in order] == expected, f"the order is {expected}")
    require("primary, leader" not in order[:5], "the leader is the last node")
    require(not incarnations() & before, "every pod is replaced")


def switchover_during_restart() -> None:
    """Moves the primary role to east, once `restart` has begun."""
    before = incarnations()
    with ThreadPoolExecutor() as pool:
        stopped = pool.submit(shell, f"{RESTART} tidemark-west tidemark-witness", "alice", 1)
        until("a pod is replaced", lambda: before - incarnations())
        shell("pkill -STOP -f 'kubernetes/[r]estart '")
        try:
            wait_until_whole()
            tidemark("centre switchover --to east --reason trial --confirm east")
        finally:
            shell("pkill -CONT -f 'kubernetes/[r]estart '")
        require("east has become the primary" in stopped.result(), "the restart stops")


def upgrade_to_a_missing_image(_: Manual) -> None:
    before = incarnations()
    require("name every site" in shell(f"{RESTART} tidemark-west", "alice", 3), "a missing site is refused")
    refusal = shell("install-site cluster/kubernetes/west --set node.storage=1Gi", code=3)
    require("Kubernetes refuses" in refusal, "a smaller volume is refused")
    shell("cp -r cluster misspelt; sed -i '1i hots = 1' misspelt/nodes/5/node.toml")
    require("hots" in shell("install-site misspelt/kubernetes/west", code=3), "a misspelt key is refused")
    shell("cp -r cluster away; sed -i '/^namespace:/s/west/away/' away/kubernetes/west/values.yaml")
    refusal = shell("install-site away/kubernetes/west --values values.yaml", code=3)
    require("not in this Kubernetes" in refusal, "a site is not installed in a second place")
    refusal = shell("install-site cluster/kubernetes/west --set image.tag=0.4.0", code=3)
    require("runs version" in refusal, "an earlier release is refused")
    shell("install-site cluster/kubernetes/west --set image.tag=99.0.0")
    refusal = shell(f"TIDEMARK_WAIT=15 {RESTART} tidemark-west tidemark-witness", "alice", 1)
    require("is not ready" in refusal and len(before - incarnations()) == 1, "it costs one pod")
    shell("install-site cluster/kubernetes/west --set image.tag=$VERSION")


def upgrade(manual: Manual) -> None:
    os.environ["NEW"] = "next"
    for suffix in ("", "-debian"):
        shell(f"skopeo copy docker://registry.example.net/tidemark:{{$VERSION,$NEW}}{suffix}")
    before = incarnations()
    manual.follow("image.tag=$NEW")
    restart(manual, before)


def renewed_certificates(manual: Manual) -> None:
    def presented() -> str:
        address = resources("services")["tidemark-east/node-1"]["spec"]["clusterIP"]
        return shell(f"openssl s_client -connect {address}:7443 2>/dev/null | openssl x509")

    before, old = incarnations(), presented()
    # values.yaml sets this to null, and the page's command passes that file again.
    shell("install-site cluster/kubernetes/east --set portal.resources.limits.cpu=3")
    manual.follow("certificate renew")
    restart(manual, before)
    require(old != presented() == shell("openssl x509 <cluster/nodes/1/node.pem"), "the new one is served")
    images = {pod["spec"]["containers"][0]["image"] for pod in pods().values()}
    require(images == {"registry.example.net/tidemark:next"}, "the upgrade's image stays")
    limits = pods()["tidemark-east/portal-0"]["spec"]["containers"][0]["resources"]["limits"]
    require(limits == {"memory": "1536Mi"}, f"null drops both the earlier value and the default: {limits}")


def rotated_key(_: Manual) -> None:
    shell(
        "cp -r cluster stale\n"
        "tidemark key add cluster/nodes/1/keys.toml --purpose seal\n"
        "for node in 2 3 4 5 6; do cp cluster/nodes/{1,$node}/keys.toml; done\n"
        "install-site cluster/kubernetes/*"
    )
    refusal = shell("install-site stale/kubernetes/*", code=3)
    require("another copy" in refusal, "a stale folder cannot take the new key away")
    until("one node has the key", lambda: tidemark("key announce 3 || { sleep 8; false; }"))
    until("every node has the key", lambda: tidemark("key use 3 || { sleep 8; false; }"))


def backup(manual: Manual) -> None:
    manual.follow("job backup-now")
    manual.follow("backup-files")
    shell("mkdir backups; tar -C backups -xf backups.tar; ls backups/*.backup")


def archive(site: str) -> None:
    approve("audit retention --days 400 --reason trial")
    kubectl(site, "create job archive-now --from cronjob/archive")
    until("the job ends", lambda: kubectl(site, "get job archive-now -o 'jsonpath={.status.conditions}'"))
    print(kubectl(site, "logs job/archive-now"))
    kubectl(site, "wait --for condition=Complete job/archive-now --timeout 10s")
