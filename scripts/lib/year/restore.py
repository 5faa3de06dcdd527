"""Both centres' data is lost, and operators follow the restore runbook."""

from . import auditor, custody, feed, installation, life, operators, oracle, routines
from .machines import MEMBERS, NODES
from .world import World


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
        installation.configure_nodes(world)
        machines.repair()
        machines.start(*NODES, "portal")
        world.channels.connect()
        installation.await_nodes(world)
    world.record.drop_since(backup.record)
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
