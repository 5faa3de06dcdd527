"""One fault for each kind of part, credential and link, and how each one ends."""

import shutil
import signal
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from histories.relay import Lane
from identity_bench.processes import BenchError
from year.machines import CENTRES
from year.waiting import until

from .record import Cutoff
from .site import ACCEPTED
from .watch import Watch

EAST, WEST, WITNESS = CENTRES["east"], CENTRES["west"], ("witness",)
CREDENTIAL_LIFE_S = 10
Action = Callable[[Watch], object]


@dataclass(frozen=True)
class Fault:
    # Two faults of one part make no pair.
    part: str
    begin: Action
    # Without it, the fault lasts until a printed step ends it, or as long as the cluster.
    end: Action = lambda _: None
    # The `name` or `part` of the prediction that covers this fault.
    loss: str = ""
    # Whether its end takes commands, which need a cluster that works.
    needs_cluster: bool = False


def start_missing(watch: Watch, names: Iterable[str]) -> None:
    machines = watch.site.machines
    for name in names:
        machines.repair(name)
        if not machines.runs(name):
            machines.start(name)


def power_cut(part: str, names: tuple[str, ...], loss: str = "") -> Fault:
    return Fault(
        part,
        lambda watch: watch.site.machines.cut_power(*names),
        lambda watch: start_missing(watch, names),
        loss,
    )


def kill_leader(watch: Watch) -> None:
    watch.site.machines.cut_power(until("a leader", watch.site.cli.leader))


def restart_leader(watch: Watch) -> None:
    start_missing(watch, (*EAST, *WEST))


def lose_witness_disk(watch: Watch) -> None:
    """The machine comes back with its configuration, but with an empty disk for its data."""
    machines = watch.site.machines
    machines.cut_power("witness")
    shutil.rmtree(machines.home("witness") / "data")
    start_missing(watch, WITNESS)


def lanes(
    clients: Iterable[str], servers: tuple[str, ...], ways: tuple[bool, ...] = (False, True)
) -> list[Lane]:
    return [Lane(client, server, way) for client in clients for server in servers for way in ways]


def cut(part: str, held: list[Lane], loss: str = "") -> Fault:
    return Fault(
        part, lambda watch: watch.site.relays.hold(held), lambda watch: watch.site.relays.release(held), loss
    )


def remove_portal(watch: Watch) -> None:
    watch.site.machines.cut_power("portal")
    watch.prometheus.discover(has_portal=False)


def restore_portal(watch: Watch) -> None:
    watch.site.start_portal()
    watch.prometheus.discover(has_portal=True)


def reconnect(watch: Watch) -> None:
    watch.clients.connect()
    if "portal-gone" not in watch.site.faults:
        watch.site.machines.stop("portal", number=signal.SIGKILL)
        watch.site.start_portal()


def expiry(role: str) -> Fault:
    def renew(watch: Watch, *flags: str) -> None:
        site = watch.site
        command = ("certificate", "renew", f"{role}/{site.callers[role]}", "--dir=cluster", *flags)
        result = site.execute(site.binary, *command, CERTIFICATE_SECONDS=str(CREDENTIAL_LIFE_S))
        if result.code:
            raise BenchError(f"the renewal failed: {result.stderr}")
        reconnect(watch)

    def begin(watch: Watch) -> None:
        renew(watch, "--sign-with=./sign-certificate")
        time.sleep(CREDENTIAL_LIFE_S + 1)
        reconnect(watch)

    return Fault(role, begin, renew)


def retirement(role: str) -> Fault:
    def begin(watch: Watch) -> None:
        site = watch.site
        retire = f"caller retire {role}/{site.callers[role]} --reason=stolen"
        for command in (f"{retire} --dry-run", retire):
            result = site.execute(site.binary, *command.split())
            if result.code not in ACCEPTED:
                raise BenchError(f"`{command}` exited with {result.code}: {result.stderr}")
            watch.record.cutoffs.append(Cutoff(command, result.stdout + result.stderr))

    def end(watch: Watch) -> None:
        site = watch.site
        if not (site.machines.cluster / f"{role}s/spare.pem").exists():
            site.cli.run(f"certificate issue {role}/spare --dir=cluster")

        def register() -> bool:
            site.approve(f"caller register cluster/{role}s/spare.pem")
            return True

        # A returning primary takes the call until it learns of the promotion, and then refuses it.
        until("the registration", register)
        site.callers[role] = "spare"
        reconnect(watch)

    return Fault(role, begin, end, needs_cluster=True)


def expire_grant(watch: Watch) -> None:
    site = watch.site
    earlier = [one["grant"] for one in site.cli.run("script list").json() if one["script"] == "backup"]

    def grant_briefly() -> int:
        ends = int(time.time()) + CREDENTIAL_LIFE_S
        site.approve(f"script grant backup --act=backup --until={datetime.fromtimestamp(ends, UTC):%FT%T}")
        return ends

    # On a busy machine, it can expire before its second approval.
    ends = until("a short grant", grant_briefly)
    for grant in earlier:
        site.cli.run(f"script withdraw {grant} --reason=shortened", ACCEPTED)
    time.sleep(max(0, ends - time.time()))
    until("the job to be refused", watch.is_job_refused)


def close_service(watch: Watch) -> None:
    session = watch.site.cli.status()["session"]["session"]
    watch.site.cli.run(f"session close {session} --confirm={session} --reason=mistake", ACCEPTED)


FAULTS = {
    "leader-lost": Fault("nodes", kill_leader, restart_leader),
    "west-node-lost": power_cut("nodes", WEST[:1]),
    "east-lost": power_cut("east", EAST, loss="east"),
    "west-lost": power_cut("west", WEST, loss="west"),
    "witness-lost": power_cut("witness", WITNESS, loss="witness"),
    "witness-disk-lost": Fault("witness", lose_witness_disk, loss="witness"),
    "balancer-stopped": Fault(
        "balancer",
        lambda watch: watch.site.machines.cut_power("balancer"),
        lambda watch: watch.site.start_balancer(),
    ),
    "balancer-disabled": Fault(
        "balancer",
        lambda watch: watch.site.set_balancer_servers("disable"),
        lambda watch: watch.site.set_balancer_servers("enable"),
    ),
    "portal-gone": Fault("portal", remove_portal, restore_portal),
    "front-end-expired": expiry("front-end"),
    "back-end-expired": expiry("back-end"),
    "front-end-retired": retirement("front-end"),
    "back-end-retired": retirement("back-end"),
    "grant-expired": Fault("job", expire_grant),
    "service-closed": Fault("session", close_service),
    "link-cut": cut("link", lanes(EAST, WEST) + lanes(WEST, EAST), loss="link"),
    # As with a firewall's rule, the connections that the other centre opens still work.
    "east-to-west-cut": cut("link", lanes(EAST, WEST)),
    "west-to-east-cut": cut("link", lanes(WEST, EAST)),
    # The witness opens no connection, so its directions are the requests and the responses.
    "east-to-witness-cut": cut("east's witness link", lanes(EAST, WITNESS, (False,))),
    "witness-to-east-cut": cut("east's witness link", lanes(EAST, WITNESS, (True,))),
    "west-to-witness-cut": cut("west's witness link", lanes(WEST, WITNESS, (False,))),
    "witness-to-west-cut": cut("west's witness link", lanes(WEST, WITNESS, (True,))),
}
