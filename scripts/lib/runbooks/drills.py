"""Scenes of drills, and of other sessions at the secondary."""

from concurrent.futures import ThreadPoolExecutor

from .site import EAST, WEST, Site
from .stage import (
    ALWAYS_OPEN,
    DRILL,
    SATURDAY_DRILL,
    WEEKDAYS,
    Follow,
    create_cluster,
    open_drill,
    register_script,
    scene,
)

# The runner waits for the session's end, in real time.
SHORT_DRILL = ALWAYS_OPEN + SATURDAY_DRILL.replace("23:00", "22:01")


def set_targets(site: Site) -> None:
    site.write("policy.toml", "drill_rto_ms = 120000\ndrill_rpo_ms = 0\n" + site.cli("policy show"))
    site.approve("policy set policy.toml")


def prepare(site: Site) -> None:
    register_script(site, "drill")
    site.approve("canary enable --reason drills")
    set_targets(site)


def skip_to(site: Site, time: str) -> None:
    site.set_clocks(f"2030-06-08 {time}")
    site.wait_until_protected()


@scene("drill", at="2030-06-08 21:50")
def planned_and_failover(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1, timetable=SHORT_DRILL)
    follow("Prepare the cluster, once")
    set_targets(site)
    follow("The planned drill", through="doctor")
    skip_to(site, "21:59:35")
    follow("The planned drill")
    follow("Verify")
    follow("Failover and return")


@scene("drill", at="2030-06-08 21:50")
def primary_off(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1, timetable=SHORT_DRILL)
    prepare(site)
    follow("The drill with the primary off", through="--as bob")
    skip_to(site, "21:59:35")

    def work_the_power_switch() -> None:
        site.wait_for_log("commands", "switch the primary off now")
        site.power_off("1")
        site.wait_for_log("commands", "(?s)primary off now.*Log in on the branch")
        site.start("1")

    with ThreadPoolExecutor() as pool:
        switch = pool.submit(work_the_power_switch)
        follow("The drill with the primary off")
        switch.result()


@scene("drill", at="2030-06-08 22:00")
def by_hand(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1, timetable=WEEKDAYS + SATURDAY_DRILL)
    follow("Drill by hand", through="session open")
    site.wait_for(r"log in\? +Yes, at west")
    site.cli("account suspend ADA --reason 'phone stolen'")
    follow("Drill by hand")
    follow("What waits for a person")


@scene("shadow-drill", at="2030-06-08 03:15")
def daily_and_cancelled(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    prepare(site)
    follow("Grant it, once a year")
    follow("Run it")
    follow("Verify")
    follow("Let participants take part")
    drill = "tidemark drill start --kind shadow --with-participants --close-after 2h"
    site.launch("runner", *drill.split(), "--profile", "cluster/scripts/drill.profile.toml")
    site.wait_for_log("runner", "is open")
    follow("What cancels it")


@scene("abandon", at="2030-06-08 21:50")
def secondary_is_lost_in_its_session(site: Site, follow: Follow) -> None:
    hook = site.write("fence", "#!/bin/sh\n", 0o700)
    site.write("settings.toml", f'fence_hook = "{hook}"\n')
    create_cluster(site, timetable=ALWAYS_OPEN + SATURDAY_DRILL, flags="--node-settings settings.toml")
    open_drill(site)
    # The primary must miss the suspension.
    site.power_off(*EAST)
    site.cli("account suspend ADA --reason 'phone stolen' --node 4")
    site.cli(f"audit export branch.audit --line {DRILL} --node 4")
    site.power_off(*WEST)
    site.start(*EAST)
    site.wait_for("session abandon")
    follow("Symptom")
    follow("Steps", through="--audit")
    site.start(*WEST)
    site.wait_until_protected()
    site.wait_for("ADA", f"tidemark session report {DRILL}")
    follow("Steps")
    follow("Verify")


@scene("unplanned", at="2030-06-08 22:00")
def primary_is_off_for_the_session(site: Site, follow: Follow) -> None:
    create_cluster(site, timetable=WEEKDAYS + SATURDAY_DRILL)
    follow("Steps", through="--as bob")
    site.power_off(*EAST)
    for node in WEST:
        site.wait_for("CENTRE_UNREACHABLE", f"tidemark status --node {node}")
    follow("Steps", through="session open")
    follow("Verify", through="status")
    follow("Remove access while the primary is off")
    site.start(*EAST)
    site.wait_until_protected()
    site.wait_for("Adopt", "tidemark audit list")
    site.cli(f"session close {DRILL} --confirm {DRILL}")
    follow("Steps")
    follow("Verify")
