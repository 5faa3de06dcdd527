"""A firm moves in with its credentials, and another is deleted by mistake."""

import base64
import uuid

from . import life, oracle, routines
from .application import ROLE
from .front_end import new_password
from .installation import imported_hash
from .journal import Check
from .record import Person, Removal
from .waiting import until
from .world import World

NEWCOMERS = 30


def firm_moves_in(world: World) -> None:
    firm = f"M{next(world.numbers)}"
    people = [
        Person(
            f"{firm}U{number}", firm, has_card=False, password=new_password(), seed=world.dice.randbytes(20)
        )
        for number in range(NEWCOMERS)
    ]
    people[0].status = "suspended"
    rows = "participant,id,class,name,email,status,sub,password_hash,totp_secret\n"
    for person in people:
        subject = world.application.subjects[person.user_id] = str(uuid.uuid4())
        rows += f"{firm},{person.user_id},user,Some Body,{person.email},{person.status},{subject},"
        rows += f"{imported_hash(person.password)},{base64.b32encode(person.seed).decode()}\n"
    names = world.write("firms.csv", f"participant,name\n{firm},Firm {firm}\n")
    world.cli.approve(f"account import {world.write('accounts.csv', rows)} --participants={names}")
    world.record.people |= {person.user_id: person for person in people}
    for person in people:
        person.note_use(world.clock.now())
    world.record.changed |= {person.user_id for person in people[:3]}
    # The import spends the current codes, which the old system may have accepted.
    world.clock.advance(world.clock.now() + 120)
    oracle.check_application(world, people[1])


def firm_is_deleted(world: World) -> None:
    """Recovers it from the last weekly backup, which still has the access that is removed here."""
    assert world.backup
    firm = life.QUIET_FIRM
    for number, removal in ((3, Removal.ROLE), (4, Removal.THEFT), (5, Removal.SUSPENSION)):
        person = world.record.people[f"{firm}U{number}"]
        command = {
            Removal.ROLE: f"remove-role {person.user_id} {ROLE}",
            Removal.THEFT: f"stolen {person.user_id}",
        }
        world.cli.change(f"account {command.get(removal, f'suspend {person.user_id}')}")
        world.record.remove(person, removal)
    oracle.check_application(world, life.resident(world))
    world.cli.approve(f"participant delete {firm} --confirm={firm}")
    oracle.check_refusal(world, life.resident(world), Check.REMOVED_ACCESS)
    world.clock.advance(world.clock.now() + 3600)
    recover = f"backup recover {world.backup.file} --participant={firm}"
    until("the accounts to be erased", lambda: world.cli.change(f"{recover} --dry-run"))
    world.journal.debug(world.cli.approve(recover).stdout)
    recovered = world.clock.now()
    for person in world.record.people.values():
        if person.firm == firm:
            person.note_use(recovered)
    oracle.check_application(world, life.resident(world))
    # A restore from the older backup would hold the deletion again.
    routines.backup(world, by_hand=True)
