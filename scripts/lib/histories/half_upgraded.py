"""Drills in a cluster in which some nodes still run the previous release, and so its rules."""

from year.cli import ANY, DONE
from year.waiting import until

from . import scenarios
from .cluster import EAST, WEST, Cluster
from .history import History

# The scenarios, and the nodes that are not upgraded in each.
HISTORIES = {"mixed-branch-lost": EAST, "mixed-postponed": EAST[-1:]}
BOTH_SERVE = "mixed-both-serve"
CLOSED_AFTER_S_MAX = 15


def record(cluster: Cluster, case: str) -> History:
    cluster.use_previous_release(HISTORIES[case])
    return scenarios.record(cluster, scenarios.seed_of(case.removeprefix("mixed-"))).history


def first_contact_closes_branch(cluster: Cluster) -> None:
    """An old primary withdraws the drill alone, so both centres serve. Raises if that outlasts the cut."""
    cluster.use_previous_release(EAST)
    cluster.start("sync", has_drill=True)
    run, thief = scenarios.Run(cluster, 0), cluster.administrators[0]
    run.cut_link_before_drill()
    run.postpone_drill(EAST[0])
    run.open_without_primary()
    cluster.await_service(EAST)
    cluster.cli.run(f"account suspend {thief.name} --node={WEST[0]} --reason=stolen", (DONE,))

    run.faults.release(scenarios.BETWEEN_CENTRES)
    until(
        "the branch to close",
        lambda: not any(cluster.metric(node, "serving") for node in WEST),
        CLOSED_AFTER_S_MAX,
    )
    cluster.await_service(EAST)
    status = f"status --node={WEST[0]}"
    until("the finding", lambda: "BOTH_CENTRES_SERVED" in cluster.cli.run(status, ANY).stdout)
    at_east = f"status --node={EAST[0]}"
    until("the hold", lambda: thief.id in cluster.cli.run(at_east, ANY).stdout)
