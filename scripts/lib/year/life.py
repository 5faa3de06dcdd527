"""Events in people's working lives. Each updates the record once the cluster has acknowledged it."""

from collections.abc import Callable
from datetime import timedelta

from tidemark.admin.v1.change_request_service_pb2 import ChangeAct, NewAccount, Plain

from . import oracle
from .application import ROLE
from .console import Console
from .front_end import new_password
from .journal import Check
from .record import Person, Removal
from .waiting import until
from .world import World

# Events fall on few firms, so that they often meet in one account.
BUSY_FIRMS = ("F00", "F01")
# Only its deletion changes this firm, so any backup has its current credentials.
QUIET_FIRM = "F02"
CANDIDATES_MIN = 4
DAILY_LOGINS = 3


def resident(world: World) -> Person:
    """A person to whom nothing happens."""
    return world.record.people[f"{QUIET_FIRM}U6"]


def enrol(world: World, person: Person) -> Person:
    if not person.seed:
        world.front.initiate(person, "" if person.has_card else Console(world, person).second_half())
        world.record.changed.add(person.user_id)
    return person


def users(world: World, status: str = "active") -> list[Person]:
    return [one for one in world.record.people.values() if one.status == status and not one.is_admin]


def pick(world: World, fits: Callable[[Person], bool] = lambda _: True) -> Person:
    staff = [one for one in users(world) if one.firm in BUSY_FIRMS and not one.leaving_date and fits(one)]
    if not staff:
        come_back(world)
        return pick(world, fits)
    enrolled = [one for one in staff if one.seed]
    return enrol(world, world.dice.choice(enrolled if len(enrolled) >= CANDIDATES_MIN else staff))


def daily_logins(world: World) -> None:
    *sample, visitor = world.dice.sample([one for one in users(world) if one.seed], DAILY_LOGINS)
    for person in sample:
        oracle.check_login(world, person)
    oracle.check_application(world, visitor)


def set_up_app(world: World) -> None:
    """Once the idle accounts are suspended, they must be resumed first."""
    if waiting := [one for one in users(world) if one.firm != QUIET_FIRM and not one.seed]:
        enrol(world, world.dice.choice(waiting))
    else:
        come_back(world)


def join(world: World) -> None:
    firm = world.dice.choice(BUSY_FIRMS)
    person = Person(f"{firm}J{next(world.numbers)}", firm, has_card=False, has_role=True)
    Console(world, person).change(
        ChangeAct(create=NewAccount(title=person.title, email=person.email, roles=[ROLE]))
    )
    world.record.people[person.user_id] = person
    person.note_use(world.clock.now())
    enrol(world, person)


def give_notice(world: World) -> None:
    person, last_day = pick(world), world.clock.today() + timedelta(world.dice.randrange(10))
    Console(world, person).change(ChangeAct(set_leaving_date=str(last_day)))
    person.leaving_date = last_day


def leave(world: World) -> None:
    person = pick(world)
    Console(world, person).change(ChangeAct(delete=Plain()))
    world.record.remove(person, Removal.SUSPENSION)
    person.status, person.has_left = "deleted", True


def change_password(world: World) -> Person:
    return replace_password(world, world.front.change_password)


def forget_password(world: World) -> None:
    replace_password(world, world.front.reset_password)


def replace_password(world: World, replace: Callable[[Person, str], None]) -> Person:
    person, password = pick(world), new_password()
    replace(person, password)
    world.record.retire_credentials(person, Check.LOST_CHANGE)
    person.password = password
    return person


def lose_phone(world: World) -> None:
    person = pick(world)
    password = person.password
    Console(world, person).change(ChangeAct(reset_channel=Plain()), is_lost=True)
    world.record.remove(person, Removal.PHONE)
    world.front.initiate(person, kept_password=password)


def remove(world: World, person: Person, removal: Removal) -> None:
    """Removes access from a person who is logged in to the application, which must learn of it."""
    application, console = world.application, Console(world, person)
    login = oracle.portal_login(world, person)
    application.logouts.subjects.discard(login.subject)
    {Removal.THEFT: console.report_stolen, Removal.ROLE: console.remove_role}.get(removal, console.suspend)()
    world.record.remove(person, removal)
    is_active = application.introspect(login)["active"]
    world.journal.require(not is_active, Check.REMOVED_ACCESS, f"{person.user_id}'s token is still active")
    console.review()
    with world.journal.checking(Check.REMOVED_ACCESS):
        until(
            f"{person.user_id}'s back-channel logout", lambda: login.subject in application.logouts.subjects
        )


def be_robbed(world: World) -> None:
    remove(world, pick(world), Removal.THEFT)


def be_suspended(world: World) -> None:
    remove(world, pick(world), Removal.SUSPENSION)


def change_desk(world: World) -> None:
    person = pick(world)
    if person.has_role:
        remove(world, person, Removal.ROLE)
    else:
        Console(world, person).change(ChangeAct(grant_role=ROLE))
        person.has_role = True


def come_back(world: World) -> None:
    away = [one for one in users(world, "suspended") if one.firm in BUSY_FIRMS and not one.leaving_date]
    for person in [one for one in away if not one.has_left][:2]:
        Console(world, person).change(ChangeAct(resume=Plain()))
        person.status = "active"
        person.note_use(world.clock.now())
        world.record.changed.add(person.user_id)
        enrol(world, person)


Event = Callable[[World], object]
# Only these happen before the upgrade, which sets the policy.
EARLY_EVENTS: list[Event] = [
    set_up_app,
    join,
    leave,
    change_password,
    lose_phone,
    be_suspended,
    change_desk,
    come_back,
]
BRANCH_EVENTS: list[Event] = [*EARLY_EVENTS, be_robbed, give_notice]
EVENTS: list[Event] = [*BRANCH_EVENTS, forget_password]


def happen(world: World, events: list[Event], count: int = 1) -> None:
    for event in world.dice.sample(events, count):
        world.journal.debug(event.__name__)
        world.journal.counts[event.__name__] += 1
        with world.journal.checking(Check.PROCEDURE):
            event(world)


def every_life_event(world: World) -> None:
    happen(world, EVENTS, len(EVENTS))
