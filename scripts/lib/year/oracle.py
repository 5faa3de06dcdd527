"""Compares the cluster's behaviour and accounts with the record."""

import re
from collections.abc import Iterator
from contextlib import AbstractContextManager

from identity_bench.load import Login
from pool import CallError
from tidemark.account.v1 import account_pb2 as account
from tidemark.admin.v1.account_service_pb2 import ListAccountsRequest
from tidemark.admin.v1.account_service_pb2_grpc import AccountServiceStub

from .application import API, ROLE
from .cli import ANY, DEGRADED, DONE
from .journal import Check
from .record import Person
from .rpc import call
from .waiting import repeating, until
from .world import World

# Any other error says nothing about the credentials.
REFUSALS = ("CREDENTIALS_REJECTED", "ACCOUNT_SUSPENDED", "ACCESS_ON_HOLD", "PARTICIPANT_SUSPENDED")
# The portal polls the simulated clock, so it is behind for a moment after each jump.
PORTAL_S = 10


def check_login(world: World, person: Person) -> None:
    world.journal.counts["logins"] += 1
    try:
        world.outage.token = world.front.log_in(person)
    except CallError as error:
        world.journal.violate(Check.LOCKED_OUT, f"{person.user_id} cannot log in: {error}")


def check_refusal(world: World, holder: Person, check: Check) -> None:
    world.journal.counts["logins that must fail"] += 1
    try:
        world.front.log_in(holder)
    except CallError as error:
        if error.reason not in REFUSALS:
            raise
    else:
        world.journal.violate(check, f"{holder.user_id} logged in with credentials that must not work")


def check_refusals(world: World, user_ids: set[str]) -> None:
    for user_id in sorted(user_ids):
        person = world.record.people.get(user_id)
        if person and person.seed and person.status != "active":
            check_refusal(world, person, Check.REMOVED_ACCESS)
        # More wrong passwords at once would make the owner wait.
        for dead in [one for one in world.record.dead if one.holder.user_id == user_id][-3:]:
            check_refusal(world, dead.holder, dead.check)


def check_credentials(world: World, user_ids: set[str]) -> None:
    check_refusals(world, user_ids)
    for user_id in sorted(user_ids):
        person = world.record.people.get(user_id)
        if person and person.seed and person.status == "active":
            check_login(world, person)


def check_changed(world: World) -> None:
    changed, world.record.changed = world.record.changed, set()
    check_credentials(world, changed)


def check_everybody(world: World) -> None:
    check_credentials(world, set(world.record.people) | {one.holder.user_id for one in world.record.dead})


def portal_login(world: World, person: Person) -> Login:
    world.journal.counts["logins at the portal"] += 1
    return until(
        f"{person.user_id}'s login at the portal", lambda: world.application.log_in(person), PORTAL_S
    )


def check_application(world: World, person: Person) -> None:
    application, require, user_id = world.application, world.journal.require, person.user_id
    with world.journal.checking(Check.LOCKED_OUT):
        login = portal_login(world, person)
        subject = application.subjects.setdefault(user_id, login.subject)
        require(login.subject == subject, Check.STATEMENT, f"{user_id}'s ID token has a new `sub`")
        found = application.introspect(login)
        agrees = found["active"] and bool(found.get("roles")) == person.has_role
        require(agrees, Check.STATEMENT, f"{user_id} has the role: {person.has_role}; the token has {found}")
        if API in application.secrets:
            require(
                application.introspect(login, API)["active"], Check.LOCKED_OUT, f"the API refuses {user_id}"
            )
        for secret in application.replaced_secrets[-1:]:
            is_refused = application.introspect(login, secret=secret) is None
            require(is_refused, Check.REMOVED_ACCESS, "the client's replaced secret works")


def list_accounts(world: World) -> Iterator[account.Account]:
    stub = AccountServiceStub(world.channels.operators[until("a leader", world.cli.leader)])
    request = ListAccountsRequest(parent="participants/-", page_size=1000)
    while True:
        page = call(stub.ListAccounts, request)
        yield from page.accounts
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token


def expected_access(people: dict[str, Person]) -> dict[str, set[str]]:
    return {
        one.user_id: access(one.status == "active", one.has_card, bool(one.seed), one.has_role)
        for one in people.values()
        if one.status != "deleted"
    }


def access(is_active: bool, has_card: bool, has_app: bool, has_role: bool) -> set[str]:
    facts = {"account": True, "active": is_active, "smartcard": has_card, "app": has_app, ROLE: has_role}
    return {name for name, holds in facts.items() if holds}


def surplus(these: dict[str, set[str]], those: dict[str, set[str]]) -> list[str]:
    """Returns the first few facts that only `these` has."""
    return [f"{key}: {fact}" for key in these for fact in sorted(these[key] - those.get(key, set()))][:8]


def check_accounts(world: World) -> None:
    require, expected = world.journal.require, expected_access(world.record.people)
    accounts = [one for one in list_accounts(world) if one.status != account.ACCOUNT_STATUS_DELETED]
    people = world.record.people
    renamed = [
        one.user_id for one in accounts if one.user_id in people and one.title != people[one.user_id].title
    ]
    require(not renamed, Check.LOST_CHANGE, f"these accounts have another name: {renamed[:8]}")
    found = {
        one.user_id: access(
            one.status == account.ACCOUNT_STATUS_ACTIVE,
            one.has_card,
            bool(one.authenticators),
            ROLE in one.roles,
        )
        for one in accounts
    }
    missing, extra = surplus(expected, found), surplus(found, expected)
    require(not missing, Check.LOST_CHANGE, f"the cluster lacks {missing}")
    require(not extra, Check.REMOVED_ACCESS, f"only the cluster has {extra}")
    lost = world.record.firms - set(re.findall(r"\bW\d{5}\b", world.cli.run("participant list").stdout))
    require(not lost, Check.LOST_CHANGE, f"acknowledged writes were lost: {sorted(lost)}")


def check_primary(world: World) -> None:
    expected, world.primary = world.primary, world.cli.primary()
    world.journal.require(world.primary == expected, Check.SERVICE, f"{expected} is no longer the primary")


def write(world: World) -> bool:
    firm = f"W{next(world.numbers):05}"
    if world.cli.run(f"participant create {firm} Firm --timeout=2s", ANY).code in (DONE, DEGRADED):
        world.record.firms.add(firm)
    return firm in world.record.firms


def writing(world: World) -> AbstractContextManager[None]:
    """Creates firms while the block runs, so that a fault meets writes in flight."""
    return repeating(lambda: write(world), 0.3)
