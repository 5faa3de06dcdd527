"""Scenes of certificates and key sources. The nodes run in the cluster folder, so few files are copied."""

import shutil
import signal

from .site import Site
from .stage import Follow, create_cluster, scene

NODES = ("1", "2")


def reload_nodes(site: Site) -> None:
    for node in NODES:
        site.write(f"{node}.log", "")
        site.send(signal.SIGHUP, node)
        site.wait_for_log(node, "reloaded the certificate and the trust anchors")


@scene("certificates", at="2030-06-08 09:00")
def one_expires_soon(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    site.cli("certificate renew node/1 --dir cluster --days 90")
    site.set_clocks("2030-08-28 09:00")
    site.wait_until_protected()
    site.wait_for("renew node/1", "tidemark doctor")
    follow("Symptom")
    follow("Steps")
    reload_nodes(site)
    follow("Verify")


@scene("expired-certificates", at="2020-06-01 09:00")
def cas_have_expired_too(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    site.set_clocks("2030-06-08 09:00")
    for node in NODES:
        site.wait_for_log(node, "a TLS handshake failed.*has expired")
    follow("Symptom")
    follow("Steps")
    reload_nodes(site)
    site.wait_until_protected()
    follow("Verify")


@scene("rotate-ca")
def three_rounds(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    for heading in "1. Trust both CAs", "2. Replace the certificates", "3. Stop trusting the old CAs":
        follow(heading)
        reload_nodes(site)
    follow("Verify")


@scene("lost-hsm")
def both_key_sources_are_gone(site: Site, follow: Follow) -> None:
    # Two hooks stand for the HSMs. Each "wraps" with a substitution that is its own inverse.
    old = site.write("old-hsm", "#!/bin/sh\ntr A-Za-z a-zA-Z\n", 0o700)
    new = site.write("new-hsm", "#!/bin/sh\ntr A-Za-z N-ZA-Mn-za-m\n", 0o700)
    wraps = f"--wrap east=hook:{old} --wrap west=hook:{old} --wrap recovery=file:recovery.key"
    create_cluster(site, nodes=1, flags=wraps)
    old.write_text("#!/bin/sh\nexit 1\n")
    # This makes the nodes test their key source now.
    site.shell("tidemark doctor")
    site.wait_for("KEY_UNWRAP_FAILING")
    follow("Symptom")
    shutil.copy(site.folder / "cluster/nodes/1/keys.toml", site.folder)
    site.variables |= {"EAST": f"hook:{new}", "WEST": f"hook:{new}"}
    follow("Steps", through="--name west")
    for node in NODES:
        shutil.copy(site.folder / "keys.toml", site.folder / f"cluster/nodes/{node}")
        site.edit(f"cluster/nodes/{node}/node.toml", str(old), str(new))
    follow("Steps")
    site.power_off(*NODES)
    site.start(*NODES)
    site.wait_until_protected()
    follow("Verify")
