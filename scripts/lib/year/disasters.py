"""Disasters, on real timers. As in the matrix, no operator helps unless I14 makes an exception."""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta

from . import auditor, life, maintenance, nights, operators, oracle, routines
from .cli import ANY, DEGRADED
from .clock import local
from .drills import PausingDrill, Runner
from .front_end import new_password
from .journal import Check
from .machines import CENTRES, MEMBERS, other
from .record import Removal
from .timetable import CLOSES, DRILL_OPENS
from .waiting import until
from .world import World


@contextmanager
def surviving(world: World, centre: str | None) -> Iterator[None]:
    """After the block's fault, this centre must serve, with every login and acknowledged write."""
    token = world.front.log_in(life.resident(world))
    login = oracle.portal_login(world, life.resident(world))
    with oracle.writing(world):
        # The seeded moment, relative to the writes and heartbeats.
        time.sleep(world.dice.uniform(0.3, 1))
        yield
        written = len(world.record.firms)
        until("writes to resume", lambda: len(world.record.firms) > written + 1)
        world.await_service()
    serving, require = world.machines.serving(), world.journal.require
    require(
        not centre or serving <= set(CENTRES[centre]), Check.SERVICE, f"nodes {serving} serve, not {centre}"
    )
    require(world.front.is_active(token), Check.SERVICE, "a login ended")
    found = until("the portal", lambda: world.application.introspect(login))
    require(found["active"], Check.SERVICE, "a login at the application ended")
    life.happen(world, life.EVENTS, 2)


def recover(world: World) -> None:
    world.machines.repair()
    operators.attend(world)


def lose_primary(
    world: World, fault: Callable[..., None], before: Callable[[], object] = lambda: None
) -> None:
    primary = world.cli.primary()
    with surviving(world, other(primary)):
        before()
        fault(*CENTRES[primary])
    recover(world)
    auditor.check_promotion(world, primary, set())


def primary_killed(world: World) -> None:
    lose_primary(world, world.machines.cut_power)


def primary_frozen(world: World) -> None:
    lose_primary(world, world.machines.freeze)


def primary_lost_in_key_rotation(world: World) -> None:
    lose_primary(world, world.machines.cut_power, lambda: maintenance.use_new_key(world, "seal"))


def primary_lost_in_shadow_drill(world: World) -> None:
    if world.grants["shadow"] < world.clock.now():
        routines.grant(world, "shadow")
    runner = Runner(world, f"cancelled-{world.clock.today()}", "--kind=shadow --close-after=10m")
    runner.await_output("changed its password")
    primary_killed(world)
    # A cancelled drill exits with 1.
    runner.finish(1)


def primary_lost_in_drill(world: World) -> None:
    drill = PausingDrill(world)
    world.machines.cut_power(*CENTRES[drill.primary])
    until("the takeover", lambda: world.cli.primary() != drill.primary)
    drill.await_main_line(other(drill.primary))
    oracle.check_refusals(world, drill.changed | drill.removed)
    recover(world)
    drill.skip_to_end(0)
    drill.runner.finish(*ANY[1:])
    auditor.check_promotion(world, drill.primary, set())


def secondary_lost_in_drill(world: World) -> None:
    drill = PausingDrill(world)
    # Outside business hours, nobody serves until the window has passed in real time.
    drill.skip_to_end(1800 if world.timetable.is_open(drill.today) else 10)
    world.machines.cut_power(*CENTRES[other(drill.primary)])
    drill.await_main_line(drill.primary)
    recover(world)
    drill.skip_to_end(0)
    drill.runner.finish(*ANY[1:])


def secondary_killed(world: World) -> None:
    with surviving(world, primary := world.cli.primary()):
        world.machines.cut_power(*CENTRES[other(primary)])


def work_next_day(world: World) -> None:
    nights.begin_day(world, world.clock.today() + timedelta(1))
    if world.outage.is_due:
        life.daily_logins(world)
        life.happen(world, life.EVENTS, 2)


def primary_lost_at_night(world: World) -> None:
    primary = world.cli.primary()
    world.outage.is_due = world.timetable.is_always_open
    world.clock.advance(local(world.clock.today(), CLOSES) + 3600)
    world.machines.cut_power(*CENTRES[primary])
    until("the takeover", lambda: world.cli.primary() != primary)
    work_next_day(world)
    recover(world)
    auditor.check_promotion(world, primary, set())


def secondary_lost_before_drill(world: World) -> None:
    """The primary must skip the drill, and log nobody out. The secondary returns a day later."""
    today = world.clock.today()
    world.clock.advance(local(today, DRILL_OPENS) - 900)
    secondary_killed(world)
    world.clock.advance(local(today, DRILL_OPENS) - 180)
    token = world.front.log_in(life.resident(world))
    world.clock.advance(local(today, DRILL_OPENS) - 55)
    until("the drill to be skipped", lambda: "skipped" in world.cli.run("drill list").stdout)
    world.clock.advance(local(today, DRILL_OPENS) + 60)
    world.await_service()
    world.journal.require(world.front.is_active(token), Check.SERVICE, "the skipped drill ended a login")
    work_next_day(world)


def secondary_frozen(world: World) -> None:
    with surviving(world, primary := world.cli.primary()):
        world.machines.freeze(*CENTRES[other(primary)])


def leader_killed(world: World) -> None:
    with surviving(world, world.cli.primary()):
        world.machines.cut_power(until("a leader", world.cli.leader))


def disk_lost(world: World) -> None:
    node = world.dice.choice(world.machines.working_nodes())
    with surviving(world, world.cli.primary()):
        world.machines.cut_power(node)
        shutil.rmtree(world.machines.home(node) / "data")


def witness_destroyed(world: World) -> None:
    with surviving(world, world.cli.primary()):
        world.machines.cut_power("witness")
        shutil.rmtree(world.machines.home("witness"))
    until("the witness to be missed", lambda: world.cli.status()["witness"]["problem"])


def power_cut_everywhere(world: World) -> None:
    with surviving(world, world.cli.primary()):
        world.machines.cut_power(*MEMBERS)
        recover(world)


def secondary_and_witness_lost(world: World) -> None:
    with surviving(world, primary := world.cli.primary()):
        world.machines.cut_power("witness", *CENTRES[other(primary)])
        until("the primary to stop", lambda: not world.machines.serving())
        operators.attend(world, operators.EMERGENCY, world.machines.serving)


def primary_lost_while_degraded(world: World) -> None:
    """Unprotected changes are lost. The signed report must list them, and the removal must return."""
    machines, primary = world.machines, world.cli.primary()
    victim = life.pick(world)
    changer = life.pick(world, lambda person: person is not victim)
    # The clock must not jump while degraded, because that would be lost too.
    world.clock.advance(world.clock.now() + 60)
    protected = world.record.snapshot()
    machines.cut_power(*CENTRES[other(primary)])
    until("replication to degrade", lambda: world.cli.status()["protection"]["degraded_since"])
    world.await_service()
    world.cli.run(f"account stolen {victim.user_id} --reason=year", (DEGRADED,))
    world.record.remove(victim, Removal.THEFT)
    world.front.change_password(changer, password := new_password())
    changer.password = password
    machines.cut_power(*CENTRES[primary])
    machines.repair(*CENTRES[other(primary)])
    world.record.drop_since(protected)
    world.record.void_warnings()
    operators.attend(world, operators.EMERGENCY, machines.serving)
    world.await_service()
    oracle.check_login(world, life.resident(world))
    recover(world)
    auditor.check_promotion(world, primary, {victim.user_id, changer.user_id})


IN_DRILL: list[life.Event] = [primary_lost_in_drill, secondary_lost_in_drill, secondary_lost_before_drill]
DISASTERS: list[life.Event] = [
    *IN_DRILL,
    primary_killed,
    primary_frozen,
    primary_lost_at_night,
    primary_lost_in_key_rotation,
    primary_lost_in_shadow_drill,
    primary_lost_while_degraded,
    secondary_killed,
    secondary_frozen,
    secondary_and_witness_lost,
    leader_killed,
    disk_lost,
    witness_destroyed,
    power_cut_everywhere,
]
