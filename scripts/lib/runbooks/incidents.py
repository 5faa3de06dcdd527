"""Scenes in which a centre or the witness is lost."""

from .site import EAST, WEST, Site
from .stage import ALWAYS_OPEN, SATURDAY_DRILL, Follow, create_cluster, open_drill, scene

PROMOTE = "centre promote --to west --node 4 --reason 'east lost' --accept-loss=unknown --accept-split-brain"
AT_WEST = "tidemark status --nodes --node 4"


def lose_east(site: Site) -> None:
    site.power_off(*EAST)
    site.wait_for("CENTRE_UNREACHABLE", AT_WEST)


def lose_west(site: Site) -> None:
    site.power_off(*WEST)
    site.wait_for("CENTRE_UNREACHABLE")


def promote_with_a_lost_suspension(site: Site) -> None:
    create_cluster(site)
    lose_west(site)
    site.cli("account suspend ADA --reason 'phone stolen'")
    site.cli("audit export east.audit --node 1")
    site.power_off(*EAST)
    site.start(*WEST)
    site.wait_for(r"west ready \(3/3", AT_WEST)
    site.approve(f"{PROMOTE} --confirm west")


def wait_for_the_witness(site: Site) -> None:
    site.wait_for(r"do\? +Nothing")
    for node in WEST:
        site.wait_for(r"PROMOTION.*3/3.*no data loss", f"tidemark status --nodes --node {node}")


@scene("incident")
def secondary_is_lost(site: Site, follow: Follow) -> None:
    create_cluster(site)
    lose_west(site)
    # An idle primary does not degrade, so the history would be empty.
    site.cli("backup take --out degraded.backup --reason hourly")
    follow("Read it from the top", through="status")
    site.start(*WEST)
    site.wait_until_protected()
    follow("Read it from the top")
    site.cli("node replace 5 --reason 'disk lost' --confirm 5 --as alice")
    follow("If it takes two operators")
    site.wait_for(r"1005.*member", "tidemark node list")
    site.wait_until_protected()
    follow("Afterwards")


@scene("promotion")
def without_a_witness(site: Site, follow: Follow) -> None:
    create_cluster(site)
    lose_east(site)
    follow("Symptom")
    follow("Without a witness")
    follow("Verify")
    follow("Evidence")


@scene("promotion")
def only_an_export_survives(site: Site, follow: Follow) -> None:
    promote_with_a_lost_suspension(site)
    follow("Lost removals of access")


@scene("promotion")
def with_a_manual_witness(site: Site, follow: Follow) -> None:
    create_cluster(site, witness="manual")
    wait_for_the_witness(site)
    lose_east(site)
    follow("With a witness")


@scene("promotion", at="2030-06-08 21:50")
def takeover_in_a_drill(site: Site, follow: Follow) -> None:
    create_cluster(site, witness="automatic", timetable=ALWAYS_OPEN + SATURDAY_DRILL)
    open_drill(site)
    site.cli("account suspend ADA --reason 'phone stolen'")
    site.wait_for(r"PROMOTION.*3/3.*no data loss", AT_WEST)
    site.power_off(*EAST)
    site.wait_for("ADA", "tidemark session answer-holds drill-2030-06-08 --list --node 4")
    site.wait_for("Discarded changes", "tidemark session report drill-2030-06-08 --node 4")
    follow("In the middle of a drill")


@scene("promotion")
def halves_promote_separately(site: Site, follow: Follow) -> None:
    create_cluster(site)
    site.power_off(*EAST, "5", "6")
    site.wait_for("CENTRE_UNREACHABLE", AT_WEST)
    site.approve(f"{PROMOTE} --name-dead 5,6 --confirm west")
    site.cli("participant create C00002 'Peak Brokers' --node 4")
    site.power_off("4")
    site.start("5", "6")
    site.wait_for(r"west ready \(2/3", "tidemark status --nodes --node 5")
    site.approve(f"{PROMOTE.replace('--node 4', '--node 5')} --confirm west")
    site.cli("account suspend ADA --reason 'phone stolen' --node 5")
    site.start("4")
    for node in WEST:
        site.wait_for("PROMOTION_CONFLICT", f"tidemark status --node {node}")
    follow("Two promotion orders for one epoch")


@scene("reinstate")
def old_primary_returns(site: Site, follow: Follow) -> None:
    promote_with_a_lost_suspension(site)
    site.start(*EAST)
    for node in EAST:
        site.wait_for("has stopped", f"tidemark status --node {node}")
    site.wait_for("on hold", AT_WEST)
    follow("Steps")
    follow("Verify")
    follow("The archive")


@scene("rebuild")
def one_old_node_survives(site: Site, follow: Follow) -> None:
    promote_with_a_lost_suspension(site)
    follow("Symptom")
    site.start("1")
    site.wait_for("has stopped", "tidemark status --node 1")
    site.wait_for("on hold", AT_WEST)
    site.aliases = {
        "--host east-7": f"--host 127.0.0.1 --port {site.port + 60}",
        "east-7:7446": site.address(63),
    }
    follow("Steps", through="node prepare")
    site.wait_for(r"protected\? +Yes", AT_WEST)
    site.start("7")
    follow("Steps")
    follow("Verify")


@scene("release")
def primary_returns_between_the_approvals(site: Site, follow: Follow) -> None:
    create_cluster(site)
    lose_east(site)
    site.cli(f"{PROMOTE} --confirm west --as alice")
    site.start(*EAST)
    site.wait_for(r"log in\? +Yes", "tidemark status --node 1")
    site.cli("backup take --out degraded.backup --reason hourly")
    site.wait_for("DEGRADED", "tidemark status --nodes --node 1")
    follow("Symptom")
    follow("Steps")
    site.wait_until_protected()
    follow("Verify")


@scene("protection")
def replication_degrades(site: Site, follow: Follow) -> None:
    create_cluster(site)
    lose_west(site)
    follow("Symptom")
    follow("Restore protection")
    site.start(*WEST)
    site.wait_until_protected()
    follow("Verify")
    follow("Change the mode")


@scene("witness")
def witness_is_added_lost_and_replaced(site: Site, follow: Follow) -> None:
    create_cluster(site)
    site.aliases = {
        "witness.example.net:7446": site.address(70),
        "witness-2.example.net:7446": site.address(80),
    }

    def start_witness(name: str) -> None:
        (site.folder / f"{name}.log").unlink(missing_ok=True)
        site.launch(name, "tidemark", "witness", "serve", f"--config={name}/witness.toml")
        site.wait_for_log(name, "127.0.0.1")

    follow("Add a witness", through="witness init")
    start_witness("witness")
    follow("Add a witness", through="approval sign")
    wait_for_the_witness(site)
    follow("Add a witness")
    site.approve("witness mode manual --reason test")
    follow("Change the mode")
    site.power_off("witness")
    site.wait_for("WITNESS_UNUSABLE")
    follow("The witness is unreachable")
    follow("Replace the witness", through="witness init")
    start_witness("witness-2")
    follow("Replace the witness")
    wait_for_the_witness(site)
    site.power_off("witness-2", *WEST)
    site.wait_for("(?s)witness override.*CENTRE_UNREACHABLE")
    follow("The primary has lost both the witness and the secondary")
    site.start(*WEST)
    start_witness("witness-2")
    wait_for_the_witness(site)
    follow("Remove the witness")


@scene("witness")
def secondary_promotes_itself(site: Site, follow: Follow) -> None:
    create_cluster(site, witness="automatic")
    wait_for_the_witness(site)
    site.power_off(*EAST)
    site.wait_for(r"log in\? +Yes, at west", AT_WEST)
    follow("After an automatic promotion")
