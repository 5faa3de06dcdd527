"""Both centres' data is lost, and operators follow the restore runbook."""

from datetime import datetime
from typing import Any

from . import auditor, custody, feed, installation, life, operators, oracle, routines
from .journal import Check
from .machines import MEMBERS, NODES
from .world import Backup, World

# The report has whole seconds, and the run's own clock is an estimate.
CLOCK_ERROR_S = 5


def check_report(world: World, restored: Any, backup: Backup) -> None:
    """The record goes back to this backup, so the report must name its state and its time."""
    began, ended = backup.taken_between
    taken = datetime.fromisoformat(restored["taken"]).timestamp()
    agrees = began - CLOCK_ERROR_S <= taken <= ended + CLOCK_ERROR_S
    agrees &= restored["account_digest"] == backup.account_digest
    world.journal.require(agrees, Check.STATEMENT, f"the restore does not describe {backup.file}: {restored}")


def restore(world: World) -> None:
    machines, cli, backup = world.machines, world.cli, world.backup
    assert backup
    life.happen(world, life.EVENTS, 4)
    life.be_robbed(world)
    auditor.check_trail(world)
    feed.check(world)
    number = next(world.numbers)
    cli.run(f"audit export {number}.audit")
    world.journal.interventions["restore"] += 1
    with world.renewal.lock:
        machines.cut_power(*MEMBERS, "portal", "feed")
        machines.cluster.rename(world.folder / f"cluster-{number}")
        machines.log("feed").rename(world.folder / f"{number}.feed")
        report = cli.change(
            f"backup restore {backup.file} --keys=keys.toml {custody.RECOVERY} --audit={number}.audit "
            f"--audit={number}.feed "
            f"--by=alice --init=cluster --primary=east {installation.address_flags(world)} "
            f"--simulated-clock={world.clock.text(1)}"
        )
        world.journal.debug(report.stdout)
        check_report(world, report.json()["restored_from"], backup)
        installation.configure_nodes(world)
        machines.repair()
        machines.start(*NODES, "portal")
        world.channels.connect()
        installation.await_nodes(world)
    world.record.drop_since(backup.record)
    world.record.void_warnings()
    world.last_audit, world.primary = None, "east"
    world.await_service()
    oracle.check_login(world, life.resident(world))
    oracle.check_refusals(world, world.record.changed)
    for script in world.grants:
        routines.register_script(world, script)
    routines.set_up_witness(world, "add")
    operators.attend(world)
    if backup.secrets != world.application.secrets:
        world.application.replace_secret()
    routines.backup(world)
    world.renewal.enable()
