"""The run's own record of who has which access. It is never filled from the cluster's state."""

import copy
from dataclasses import dataclass, field
from datetime import date
from enum import Enum, auto

from .journal import Check

CARD_PASSWORD = "buoys along the fairway"


class Removal(Enum):
    SUSPENSION = auto()
    THEFT = auto()
    PHONE = auto()
    ROLE = auto()


@dataclass
class Person:
    user_id: str
    firm: str
    is_admin: bool = False
    status: str = "active"
    title: str = "Some Body"
    has_card: bool = True
    has_role: bool = False
    password: str = ""
    seed: bytes = b""
    leaving_date: date | None = None
    # A leaver is never resumed.
    has_left: bool = False
    # The latest of the creation, a resume and a login.
    last_use: float = field(default=0, compare=False)
    # The last day of a standing warning that the account is unused.
    log_in_by: date | None = field(default=None, compare=False)

    @property
    def name(self) -> str:
        return f"participants/{self.firm}/{'delegatedAdmins' if self.is_admin else 'users'}/{self.user_id}"

    @property
    def email(self) -> str:
        return f"{self.user_id.lower()}@harbour.example"

    def note_use(self, now: float) -> None:
        self.last_use, self.log_in_by = now, None

    def lose(self, removal: Removal) -> None:
        if removal in (Removal.SUSPENSION, Removal.THEFT):
            self.status = "suspended"
        if removal in (Removal.PHONE, Removal.THEFT):
            self.password, self.seed = "", b""
        self.has_card &= removal != Removal.THEFT
        self.has_role &= removal != Removal.ROLE


@dataclass
class DeadCredentials:
    """A password and an app that must not work together, and the check that fails if they do."""

    holder: Person
    check: Check


@dataclass
class Snapshot:
    people: dict[str, Person]
    firms: set[str]
    removal_count: int


@dataclass
class Record:
    people: dict[str, Person] = field(default_factory=dict)
    # The empty firms whose creation was acknowledged during disasters.
    firms: set[str] = field(default_factory=set)
    removals: list[tuple[str, Removal]] = field(default_factory=list)
    dead: list[DeadCredentials] = field(default_factory=list)
    # Accounts that have changed since their credentials were last tried.
    changed: set[str] = field(default_factory=set)

    def retire_credentials(self, person: Person, check: Check) -> None:
        self.changed.add(person.user_id)
        if person.seed:
            self.dead.append(DeadCredentials(copy.copy(person), check))

    def remove(self, person: Person, removal: Removal) -> None:
        if removal in (Removal.PHONE, Removal.THEFT):
            self.retire_credentials(person, Check.REMOVED_ACCESS)
        person.lose(removal)
        self.changed.add(person.user_id)
        self.removals.append((person.user_id, removal))

    def begin_day(self, today: date) -> None:
        for person in self.people.values():
            if person.leaving_date and person.leaving_date < today and not person.has_left:
                person.has_left = True
                self.remove(person, Removal.SUSPENSION)

    def void_warnings(self) -> None:
        for person in self.people.values():
            person.log_in_by = None

    def snapshot(self) -> Snapshot:
        people = {user_id: copy.copy(person) for user_id, person in self.people.items()}
        return Snapshot(people, set(self.firms), len(self.removals))

    def drop_since(self, snapshot: Snapshot) -> None:
        """A rollover, a restore or a promotion with loss: every change vanishes, except removals."""
        kept = {user_id: copy.copy(person) for user_id, person in snapshot.people.items()}
        for user_id, removal in self.removals[snapshot.removal_count :]:
            if person := kept.get(user_id):
                if removal in (Removal.PHONE, Removal.THEFT):
                    self.retire_credentials(person, Check.REMOVED_ACCESS)
                person.lose(removal)
                self.changed.add(user_id)

        def is_kept(holder: Person) -> bool:
            person = kept.get(holder.user_id)
            return person is not None and (person.password, person.seed) == (holder.password, holder.seed)

        for user_id, dropped in self.people.items():
            if not is_kept(dropped):
                self.retire_credentials(dropped, Check.BRANCH_CHANGE)
            if user_id in kept:
                kept[user_id].leaving_date, kept[user_id].has_left = dropped.leaving_date, dropped.has_left
        # A password that a routine change replaced works again.
        self.dead = [one for one in self.dead if one.check != Check.LOST_CHANGE or not is_kept(one.holder)]
        self.people, self.firms = kept, set(snapshot.firms)
