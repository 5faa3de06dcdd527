"""Scenes of work on nodes: their role, disk, address, binary and clock."""

import shutil
import signal

from .site import WAIT_S, Site
from .stage import Follow, create_cluster, scene

ALL_NODES_WORK = r"do\? +Nothing"


@scene("switchover")
def before_site_work(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    follow("Steps")
    follow("Verify")
    follow("Evidence")


@scene("nodes")
def replaced_added_and_removed(site: Site, follow: Follow) -> None:
    create_cluster(site)
    site.power_off("5")
    shutil.rmtree(site.folder / "cluster/nodes/5/data")
    site.start("5")
    site.wait_for("WARNING.*node 5")
    follow("Replace a node")
    site.wait_for(ALL_NODES_WORK)
    site.aliases = {
        "--host west-7": f"--host 127.0.0.1 --port {site.port + 60}",
        "west-7:7446": site.address(63),
    }
    follow("Add a node", through="node prepare")
    site.start("7")
    follow("Add a node")
    site.wait_for("4/4")
    follow("Remove a node")
    site.power_off("6")
    site.aliases = {}
    follow("Verify")


@scene("move")
def one_node_moves(site: Site, follow: Follow) -> None:
    create_cluster(site)
    site.power_off("5")
    site.edit("cluster/nodes/5/node.toml", site.address(43), site.address(63))
    site.start("5")
    site.wait_for("at node 5", "tidemark status --node 5")
    site.aliases = {"west-5.example.net:7446": site.address(63)}
    follow("Move one node")
    site.wait_until_protected()
    follow("Verify")


@scene("move")
def all_nodes_move(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    site.power_off("1", "2")
    for node, offset in ("1", 3), ("2", 13):
        config = f"cluster/nodes/{node}/node.toml"
        site.edit(config, site.address(offset), site.address(offset + 50))
        with (site.folder / config).open("a") as file:
            file.write(f'\n[peer_addresses]\n1 = "{site.address(53)}"\n2 = "{site.address(63)}"\n')
    follow("Move all nodes", through="--check")
    site.start("1", "2")
    site.wait_until_protected()
    follow("Move all nodes")


@scene("upgrade")
def node_restarts(site: Site, follow: Follow) -> None:
    """The binary stays the same. scripts/upgrade tests the change from the previous release."""
    create_cluster(site, nodes=1)
    follow("Steps", through="--nodes")
    site.send(signal.SIGTERM, "2")
    site.processes["2"].wait(WAIT_S)
    site.start("2")
    site.wait_until_protected()
    site.aliases = {"west-1:7447": site.address(14)}
    follow("Steps")
    follow("Verify")
    follow("From release 0.4.0")


@scene("clock", at="2030-06-08 09:00")
def time_server_was_ahead(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    site.set_clocks("2030-06-08 17:20")
    site.wait_until_protected()
    site.cli("account suspend ADA --reason 'phone stolen'")
    site.set_clocks("2030-06-08 09:10")
    site.wait_until_protected()
    follow("Symptom")
    follow("Steps")
    follow("Verify")
