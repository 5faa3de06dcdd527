"""Moves the clock to the next day, and checks the opening hours on the way."""

from datetime import date, timedelta

from pool import CallError

from . import life
from .clock import local
from .journal import Check
from .timetable import CLOSES, OPENS
from .world import World


def check_closed(world: World) -> None:
    try:
        world.front.log_in(life.resident(world))
    except CallError as error:
        world.journal.require(error.reason == "SESSION_CLOSED", Check.SERVICE, f"while closed: {error}")
    else:
        world.journal.violate(Check.SERVICE, f"a login succeeded at {world.clock.text()}")


def begin_day(world: World, day: date) -> None:
    """The clock jumps by less than a day, because retention does not count longer jumps."""
    world.outage.is_due = world.timetable.is_always_open
    if day > world.clock.today():
        world.clock.advance(local(day - timedelta(1), CLOSES))
        if not world.timetable.is_always_open:
            check_closed(world)
            world.clock.advance(local(day, OPENS) - 120)
            check_closed(world)
        world.clock.advance(local(day, OPENS))
    world.journal.date = str(day)
    world.record.begin_day(day)
    if world.timetable.is_open(day):
        world.await_service()
        world.outage.is_due = True
    else:
        check_closed(world)


def next_open_day(world: World) -> None:
    begin_day(world, world.clock.today() + timedelta(1))
    if not world.outage.is_due:
        next_open_day(world)
