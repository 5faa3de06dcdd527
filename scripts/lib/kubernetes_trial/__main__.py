"""Plays every event in turn, while the clients work."""

import sys

from . import entrances, losses, routine
from .clients import Clients
from .cluster import incarnations, leader, pods, status, wait_until_whole
from .manual import Manual, TrialError, require, shell, until

WITHOUT_PROMOTION = (
    entrances.ingress,
    entrances.changed_balancer,
    entrances.balancer_started_without_dns,
    routine.eviction_of_the_leader,
    routine.upgrade_to_a_missing_image,
    routine.upgrade,
    routine.renewed_certificates,
    routine.rotated_key,
    routine.shadow_drill,
    routine.backup,
    losses.lost_name,
    losses.lost_volume,
    losses.lost_witness,
)


def main() -> None:
    manual = Manual()
    routine.install(manual)
    wait_until_whole()
    clients = Clients(manual)
    for event in WITHOUT_PROMOTION:
        with clients.working(event.__name__.replace("_", " ")):
            event(manual)
            wait_until_whole()
        entrances.wait_until_balancers_follow()
        require(leader()["line"] == "main, epoch 1", "there was no promotion")
    for event in (losses.lost_primary, losses.unattended_reinstatement):
        with clients.working(event.__name__.replace("_", " ")):
            event(manual)
    entrances.wait_until_balancers_follow()

    with clients.working("shadow drill and restart, with the roles swapped"):
        routine.shadow_drill(manual)
        routine.restart(manual, incarnations())
        wait_until_whole()
    require(leader()["line"] == "main, epoch 2", "there was no second promotion")

    # The page's loop names the secondary first, which east now is.
    with clients.working("switchover during a restart"):
        routine.switchover_during_restart()
        wait_until_whole()
    entrances.wait_until_balancers_follow()
    manual.follow("helm uninstall")
    require(not pods(), "no pod remains")
    manual.follow("--values values.yaml")
    wait_until_whole()
    clients.connect("cluster", "tidemark")
    clients.verify()
    require(leader()["centre"] == "east", "uninstalling caused no promotion")
    print(f"ok: a new installation has all {len(clients.is_logged_in)} logins and logouts")

    manual.follow("helm uninstall")
    losses.restore(manual)
    until("codes are accepted", lambda: "CODES_PAUSED" not in str(status()))
    # These balancers started before the nodes' names existed.
    entrances.wait_until_balancers_follow()
    clients.connect("restored", "tidemark-2")
    clients.visit()
    routine.archive("2-witness")
    print("ok: a restored cluster serves behind load balancers")
    require(not manual.not_run, f"every block was run: {manual.not_run}")


try:
    main()
except TrialError as error:
    print(shell("kubectl get pods -A; kubectl events -A --types Warning | tail"))
    print(shell("forward tidemark status --timeout 5s 2>&1 || true", "alice"))
    sys.exit(f"FAILED: {error}")
