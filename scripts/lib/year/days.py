"""The course of a day: the night, the opening, people's work, the events and the operators' round."""

from datetime import date

from . import auditor, feed, life, operators, oracle, traffic, unused
from .journal import Check
from .nights import begin_day, next_open_day
from .schedule import WEEKLY
from .world import World

LIFE_EVENT_CHANCE = 0.5
DOCTOR_WEEKDAYS = (0, 3)


def play_event(world: World, event: life.Event) -> None:
    journal = world.journal
    journal.event = event.__name__
    journal.counts[journal.event] += 1
    (journal.debug if event in WEEKLY else journal.info)(journal.event)
    with journal.checking(Check.PROCEDURE):
        oracle.check_primary(world)
        event(world)
    if event not in WEEKLY:
        world.machines.repair()
        operators.attend(world)
        with journal.checking(Check.PROCEDURE):
            if world.is_upgraded:
                unused.predict(world)
                unused.compare(world)
            if world.outage.is_due:
                world.await_service()
                oracle.check_changed(world)
            oracle.check_accounts(world)


def play_day(world: World, day: date, events: list[life.Event]) -> None:
    world.journal.event = "ordinary day"
    begin_day(world, day)
    unused.await_pass(world)
    feed.supervise(world)
    if day.weekday() in DOCTOR_WEEKDAYS or operators.open_findings(world):
        operators.attend(world)
    if world.outage.is_due:
        with world.journal.checking(Check.PROCEDURE):
            oracle.check_changed(world)
            unused.answer_warnings(world)
            life.daily_logins(world)
            traffic.rename_administrators(world)
        if world.dice.random() < LIFE_EVENT_CHANCE:
            life.happen(world, life.EVENTS if world.is_upgraded else life.EARLY_EVENTS)
    for event in events:
        play_event(world, event)


def final_checks(world: World) -> None:
    next_open_day(world)
    unused.await_pass(world)
    play_event(world, oracle.check_everybody)
    play_event(world, auditor.audit)
    feed.check(world)
    world.machines.stop("feed")
