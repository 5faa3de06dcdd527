"""Each case causes the conditions of some alerts, sees them fire, ends the conditions, and sees them clear.

The cases share one cluster, and run in this order. Those that move the clocks come after those whose
rules compare a time with Prometheus's own clock.
"""

import itertools
import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime

from . import balancer, people
from .prometheus import Prometheus
from .site import MEMBERS, NODES, OUTSIDE, PORTAL_HEALTH, Site, get, until

HOUR, DAY = 3_600, 86_400
Steps = Callable[[Site, Prometheus], None]


@dataclass(frozen=True)
class Case:
    steps: Steps
    alerts: frozenset[str]


CASES: dict[str, Case] = {}


def case(*alerts: str) -> Callable[[Steps], Steps]:
    """Registers a case. It fails unless it sees each of these alerts fire and clear."""

    def register(steps: Steps) -> Steps:
        CASES[steps.__name__] = Case(steps, frozenset(alerts))
        return steps

    return register


def write(site: Site) -> None:
    """Replication degrades, and a node falls behind, only when there is something to replicate."""
    site.attempt(f"participant create P{time.time_ns() % 10**8} Harbour --node=1 --timeout=10s")


def has_finding(site: Site, code: str) -> bool:
    status = json.loads(site.attempt("status --output=json") or "{}")
    return any(one["code"] == code for one in status.get("findings", []))


@case("PortalNotReady", "PortalDown")
def lost_portal(site: Site, prometheus: Prometheus) -> None:
    """First the portal stops. Then it runs, but reaches no node."""
    for names in (("portal",), ("2", "1")):
        site.power_off(*names)
        prometheus.fires("PortalNotReady", "PortalDown")
        site.start(*names)
        prometheus.clears("PortalNotReady", "PortalDown")
    until("the portal's probe", lambda: get(site.port + PORTAL_HEALTH, "/readyz"))


@case("BalancerFailing", "BalancersDown", "AddressUnreachable")
def disabled_servers(site: Site, prometheus: Prometheus) -> None:
    alerts = ("BalancerFailing", "BalancersDown", "AddressUnreachable")
    balancer.switch_servers(site.folder, "disable")
    prometheus.fires(*alerts)
    until("the finding", lambda: has_finding(site, "ADDRESS_UNREACHABLE"))
    balancer.switch_servers(site.folder, "enable")
    prometheus.clears(*alerts)
    until("the finding's end", lambda: not has_finding(site, "ADDRESS_UNREACHABLE"))


@case("AddressImpaired")
def one_dead_balancer_of_two(site: Site, prometheus: Prometheus) -> None:
    site.point_balancer_name_at("127.0.0.1", "127.0.0.2")
    prometheus.fires("AddressImpaired")
    # A warning leaves the exit code at 0.
    site.cli("status")
    site.point_balancer_name_at("127.0.0.1")
    prometheus.clears("AddressImpaired")


@case("PortalDown", "ProbesMissing", "BalancersDown", "ClusterDown")
def vanished_targets(_site: Site, prometheus: Prometheus) -> None:
    prometheus.configure("portal", "balancer")
    prometheus.fires("PortalDown", "ProbesMissing", "BalancersDown")
    prometheus.configure("nodes")
    prometheus.fires("ClusterDown", labels='job="tidemark"')
    prometheus.configure()
    prometheus.clears("PortalDown", "ProbesMissing", "BalancersDown", "ClusterDown")


@case("NoLeader", "ClusterDown")
def lost_machines(site: Site, prometheus: Prometheus) -> None:
    site.power_off("witness", "1")
    prometheus.fires("NoLeader")
    site.power_off("2")
    prometheus.fires("ClusterDown")
    site.start(*MEMBERS)
    prometheus.clears("NoLeader", "ClusterDown")


@case("NodeDown", "ReplicationDegraded", "AutomaticPromotionOff", "Finding")
def lost_secondary(site: Site, prometheus: Prometheus) -> None:
    alerts = ("NodeDown", "ReplicationDegraded", "AutomaticPromotionOff")
    # No other alert has this finding's code.
    lost_centre = 'code="CENTRE_UNREACHABLE"'
    site.power_off("2")
    # The data is unprotected before any write has degraded replication.
    prometheus.fires("ReplicationDegraded")
    write(site)
    prometheus.fires(*alerts)
    prometheus.fires("Finding", labels=lost_centre)
    site.start("2")
    prometheus.clears(*alerts)
    prometheus.clears("Finding", labels=lost_centre)


@case("WitnessUnusable", "ServiceDown", "NodeNotReady", "WitnessOverridden")
def lost_witness_and_secondary(site: Site, prometheus: Prometheus) -> None:
    site.power_off("witness")
    prometheus.fires("WitnessUnusable")
    site.power_off("2")
    prometheus.fires("ServiceDown", "NodeNotReady")
    for operator in ("alice", "bob"):
        site.attempt(f"witness override --accept-split-brain --reason=test --node=1 --as={operator}")
    prometheus.fires("WitnessOverridden")
    site.start("witness", "2")
    prometheus.clears("WitnessUnusable", "ServiceDown", "NodeNotReady", "WitnessOverridden")


@case("NodeStalled")
def one_way_link(site: Site, prometheus: Prometheus) -> None:
    settings = site.node_settings("1")
    site.reconfigure("1", f'{settings}\n[peer_addresses]\n2 = "127.0.0.1:{site.port + OUTSIDE}"\n')
    site.await_ready("1")
    write(site)
    prometheus.fires("NodeStalled")
    site.reconfigure("1", settings)
    prometheus.clears("NodeStalled")


@case("KeyUnwrapFailing")
def broken_key_service(site: Site, prometheus: Prometheus) -> None:
    broken = site.write("key-hook.broken", "")
    # `doctor` makes every node unwrap its key file again.
    site.attempt("doctor")
    prometheus.fires("KeyUnwrapFailing")
    broken.unlink()
    prometheus.clears("KeyUnwrapFailing")


@case("ClockOffset")
def slow_clock(site: Site, prometheus: Prometheus) -> None:
    site.set_clock(-1, "2")
    prometheus.fires("ClockOffset")
    site.set_clock(0, "2")
    prometheus.clears("ClockOffset")


@case("CertificateExpiresSoon", "CertificateExpiring")
def old_certificate(site: Site, prometheus: Prometheus) -> None:
    def renew(days_ago: int, days: int) -> None:
        site.set_clock(-days_ago * DAY, "operator")
        site.cli(f"certificate renew node/2 --dir=cluster --days={days}")
        site.set_clock(0, "operator")
        site.reload("2")

    renew(days_ago=29, days=30)
    prometheus.fires("CertificateExpiresSoon", "CertificateExpiring")
    renew(days_ago=0, days=365)
    prometheus.clears("CertificateExpiresSoon", "CertificateExpiring")


@case("DiskLow", "DiskAlmostFull")
def small_disk(site: Site, prometheus: Prometheus) -> None:
    site.resize_disk("1500M")
    until("the warning", lambda: has_finding(site, "DISK_LOW"))
    site.resize_disk("500M")
    prometheus.fires("DiskLow", "DiskAlmostFull")
    until("the finding", lambda: has_finding(site, "DISK_FULL"))
    site.resize_disk("4G")
    until("the findings' end", lambda: not (has_finding(site, "DISK_FULL") or has_finding(site, "DISK_LOW")))
    prometheus.clears("DiskLow", "DiskAlmostFull")


@case(
    "CardsWithoutRevocationList", "RevocationFetchFailing", "RevocationListOverdue", "RevocationListExpiring"
)
def late_card_authority(site: Site, prometheus: Prometheus) -> None:
    lists = f'[revocation_lists]\nurls = ["{site.outside_url}/cards.crl"]\ninterval_seconds = 1\n'
    site.set_policy("revocation_grace_ms", HOUR * 1000)
    site.reconfigure("1", f"{site.node_settings('1')}\n{lists}")
    site.await_ready(*NODES)
    people.present_card(site)
    prometheus.fires("CardsWithoutRevocationList", "RevocationFetchFailing")
    people.publish_revocation_list(site, valid_s=8)
    prometheus.fires("RevocationListExpiring", "RevocationListOverdue")
    people.publish_revocation_list(site, valid_s=30 * DAY)
    prometheus.clears(
        "CardsWithoutRevocationList",
        "RevocationFetchFailing",
        "RevocationListOverdue",
        "RevocationListExpiring",
    )


@case("LogoutsUnconfirmed", "MailBacklog", "MailAbandoned", "LoginFailures")
def undelivered_messages(site: Site, prometheus: Prometheus) -> None:
    """The other faults fill the minute for which a logout must wait."""
    people.import_people(site)
    people.log_in_to_an_application(site)
    site.outside.logout_status = 503
    site.cli(f"account end-tokens {people.RESIDENT.user_id} --reason=test")

    mail = site.folder / "mail"
    mail.rename(site.folder / "delivered")
    mail.touch()
    site.cli("account remind --reason=test")
    site.attempt(f"login {people.NEWCOMERS[0].user_id} --set-up --proof=password")
    prometheus.fires("MailBacklog", "MailAbandoned")
    mail.unlink()
    mail.mkdir()

    numbers = itertools.count()

    def guess_passwords() -> bool:
        for number in itertools.islice(numbers, 5):
            site.attempt(f"login NOBODY{number}", "not the password\n000000\n")
        return prometheus.is_firing("LoginFailures")

    until("the failed logins' alert", guess_passwords)
    prometheus.fires("LoginFailures", "LogoutsUnconfirmed")
    site.outside.logout_status = 204
    prometheus.clears("LogoutsUnconfirmed", "MailBacklog", "MailAbandoned", "LoginFailures")


@case("RolloverOverdue")
def blocked_rollover(site: Site, prometheus: Prometheus) -> None:
    opens = (int(time.time()) // DAY + 1) * DAY + 10 * HOUR
    site.write(
        "timetable.toml",
        f'zone = "UTC"\nalways_open = true\n[[day]]\ndate = {datetime.fromtimestamp(opens, UTC).date()}\n'
        'title = "Test"\n[[day.session]]\nid = "test"\ncentre = "west"\nopens = "10:00"\ncloses = "14:00"\n'
        'purpose = "connectivity-test"\n',
    )
    site.cli("calendar set timetable.toml --reason=test")
    site.restart_at(opens - 300 - int(time.time()))
    site.await_ready(*NODES)
    site.approve("session approve test --reason=test")
    site.restart_at(opens - int(time.time()))
    site.await_ready(*NODES)
    site.cli("session open test --confirm=test --reason=test")
    until("the branch to serve", lambda: "Yes, at west" in site.attempt("status --node=1"))
    site.cli("session close test --confirm=test --reason=test")
    # The rollover is due an hour before the session's planned end, and needs the secondary.
    site.stop_and_set_clocks(site.ahead_s + 3 * HOUR + 600)
    site.start("witness", "1", "portal")
    prometheus.fires("RolloverOverdue")
    site.start("2")
    prometheus.clears("RolloverOverdue")
    site.back_up()


@case("BackupOld", "DrillOverdue")
def neglected_routines(site: Site, prometheus: Prometheus) -> None:
    site.restart_at(site.ahead_s + 9 * DAY)
    prometheus.fires("BackupOld", "DrillOverdue")
    site.await_ready(*NODES)
    site.back_up()
    site.approve("canary enable --reason=test")
    site.cli("certificate issue script/drill --dir=cluster")
    site.approve("caller register cluster/scripts/drill.pem --reason=test")
    end = datetime.fromtimestamp(time.time() + site.ahead_s + 30 * DAY, UTC).date()
    site.approve(f"script grant drill --shadow --until={end} --reason=test")
    site.cli("drill start --kind=shadow --dir=drill --profile=cluster/scripts/drill.profile.toml")
    prometheus.clears("BackupOld", "DrillOverdue")


@case("RestoreDrillOverdue")
def restore_is_never_tested(site: Site, prometheus: Prometheus) -> None:
    site.restart_at(site.ahead_s + 2 * HOUR)
    site.await_ready(*NODES)
    site.set_policy("restore_drill_interval_ms", 1_000 * HOUR)
    prometheus.fires("RestoreDrillOverdue")
    site.approve("canary enable --reason=test --ok-if-done")
    site.cli("certificate issue script/restore --dir=cluster")
    site.approve("caller register cluster/scripts/restore.pem --limited --reason=test")
    end = datetime.fromtimestamp(time.time() + site.ahead_s + 300 * DAY, UTC).date()
    site.approve(f"script grant restore --act=canary --until={end} --reason=test")
    # The first run sets the canary up.
    for _ in range(2):
        site.back_up()
        site.cli(
            "drill start --kind=restore --store=backup --keys=cluster/nodes/1/keys.toml "
            f"--unwrap-with=hook:{site.folder}/key-hook --profile=cluster/scripts/restore.profile.toml"
        )
    prometheus.clears("RestoreDrillOverdue")
    site.set_policy("restore_drill_interval_ms", 1_000 * 700 * DAY)


@case("LineClockAhead")
def corrected_clocks(site: Site, prometheus: Prometheus) -> None:
    right = site.ahead_s
    site.restart_at(right + HOUR)
    site.await_ready(*NODES)
    write(site)
    site.restart_at(right)
    prometheus.fires("LineClockAhead")
    until("the repair", lambda: "already_done" not in site.cli("clock repair --ok-if-done --output=json"))
    prometheus.clears("LineClockAhead")


@case("PromotedAutomatically")
def lost_primary(site: Site, prometheus: Prometheus) -> None:
    site.power_off("1")
    prometheus.fires("PromotedAutomatically")
    site.start("1")
    # The old primary is back and outdated. It must not keep an alert about the cluster on.
    prometheus.clears("NoLeader")
    for operator in ("alice", "bob"):
        site.attempt(f"centre reinstate --centre=east --confirm=east --reason=test --node=2 --as={operator}")
    prometheus.clears("PromotedAutomatically")


@case("DiskFilling")
def growing_disk(site: Site, prometheus: Prometheus) -> None:
    """A node measures the growth between the first and the seventh hour of its uptime."""

    def wait_hours(hours: int) -> None:
        site.ahead_s += hours * HOUR
        site.set_clock(site.ahead_s, "operator", "portal", *MEMBERS)

    site.fakes_uptime = True
    site.restart_at(site.ahead_s)
    site.await_ready(*NODES)
    wait_hours(1)
    # The node takes its first sample at the next poll, which has no visible effect.
    time.sleep(7)
    ballast = site.folder / "ballast"
    ballast.write_bytes(bytes(100 << 20))
    wait_hours(7)
    prometheus.fires("DiskFilling")
    ballast.unlink()
    site.resize_disk("100G")
    prometheus.clears("DiskFilling")
    site.fakes_uptime = False
    site.restart_at(site.ahead_s)


@case("LoginImpossible")
def retired_front_end(site: Site, prometheus: Prometheus) -> None:
    site.await_ready(*NODES)
    # A portal that nobody uses is only a note.
    if people.RESIDENT.user_id not in site.cli("account list"):
        people.import_people(site)
    site.attempt("caller retire front-end/web-1 --reason=stolen")
    prometheus.fires("LoginImpossible", labels='code="FRONT_END_MISSING"')
    site.cli("certificate issue front-end/web-2 --dir=cluster")
    site.approve("caller register cluster/front-ends/web-2.pem --reason=test")
    profile = site.folder / "cluster/profile.toml"
    profile.write_text(profile.read_text().replace("web-1", "web-2"))
    site.reload("portal")
    prometheus.clears("LoginImpossible")
