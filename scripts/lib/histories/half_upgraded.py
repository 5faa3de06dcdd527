"""Drills in a cluster in which some nodes still run the previous release, and so its rules."""

from . import scenarios
from .cluster import EAST, Cluster
from .history import History

# The scenarios, and the nodes that are not upgraded in each.
HISTORIES = {"mixed-branch-lost": EAST, "mixed-postponed": EAST[-1:]}


def record(cluster: Cluster, case: str) -> History:
    cluster.use_previous_release(HISTORIES[case])
    return scenarios.record(cluster, scenarios.seed_of(case.removeprefix("mixed-"))).history
