"""The parts of one run, which every event receives."""

import itertools
import random
from dataclasses import dataclass
from pathlib import Path

from .application import Application
from .balancer import Balancer
from .certificates import RenewalTimer
from .cli import Cli
from .clock import Clock
from .front_end import FrontEnd
from .journal import Journal
from .machines import Machines
from .outage import OutageMeter
from .record import Record, Snapshot
from .relay import Relay
from .rpc import Channels
from .timetable import Timetable
from .waiting import until


@dataclass
class Backup:
    file: str
    record: Snapshot
    secrets: dict[str, str]
    account_digest: str
    taken_between: tuple[float, float]


class World:
    def __init__(self, folder: Path, seed: int, timetable: Timetable, first: Path, current: Path) -> None:
        self.folder, self.timetable, self.current_binary = folder, timetable, current
        self.dice = random.Random(seed)
        self.numbers = itertools.count(1)
        self.journal = Journal(folder)
        self.record = Record()
        self.machines = Machines(folder, first)
        self.cli = Cli(self.machines, self.journal, first)
        self.channels = Channels(self.machines)
        self.clock = Clock(self.machines, self.channels)
        self.relay = Relay(folder)
        self.balancer = Balancer(self.machines)
        self.outage = OutageMeter(self.channels, self.journal)
        self.front = FrontEnd(self.channels, self.clock, self.relay, self.outage)
        self.application = Application(self.cli, self.front, self.balancer.portal_port)
        self.renewal = RenewalTimer(self.machines, self.cli, self.journal)
        self.is_upgraded = False
        # Changed only by the events that must move the role.
        self.primary = "east"
        self.backup: Backup | None = None
        # The end of each script's standing grant.
        self.grants: dict[str, float] = {}
        # The auditor's copies: every public key so far, and the record at the last visit.
        self.public_keys: set[str] = set()
        self.last_audit: tuple[str, Snapshot] | None = None
        # Findings that outlasted their remedy. Each is a violation only once.
        self.stuck_findings: set[str] = set()

    def write(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return name

    def await_service(self) -> None:
        until("a centre to serve", lambda: self.balancer.has_followed() and self.outage.is_served())
