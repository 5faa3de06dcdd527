"""A new cluster of six processes and perhaps a witness, whose peers reach each other only through relays."""

import base64
import hashlib
import os
import re
import secrets
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from identity_bench.assertions import SigningKey
from identity_bench.machine_set_up import Administrator
from identity_bench.processes import BenchError, run
from identity_bench.provider import PASSWORD
from identity_bench.web import ORIGIN
from tidemark.account.v1 import account_pb2
from year.cli import Cli
from year.clock import ZONE, Clock, local
from year.installation import imported_hash
from year.journal import Journal
from year.machines import BACK, CENTRES, FRONT, MEMBERS, METRICS, NODES, OPERATOR, PEER, Machines
from year.rpc import Channels
from year.timetable import FIRST_DAY
from year.waiting import until

from .relay import Lane, Relays

EAST, WEST = CENTRES["east"], CENTRES["west"]
# Where a peer listener really is. Its registered port belongs to the relay.
BEHIND_RELAY = METRICS + 1
USER_COUNT, ADMINISTRATOR_COUNT = 5, 3
# A user starts with the first roles and only loses them, and it only gains the others. Every
# write therefore leaves a trace of its own.
FIRST_ROLES, LATER_ROLES = range(48), range(48, 60)
MACHINE_COUNT, KEYS_PER_MACHINE = 9, 2
API = "trades"

DRILL = "drill"
DRILL_OPENS = local(FIRST_DAY, "14:00")
# The window is so long that the rollover is not automatic.
TIMETABLE = f"""zone = "{ZONE.key}"
always_open = true
[[day]]
date = {FIRST_DAY}
[[day.session]]
id = "{DRILL}"
role = "secondary"
purpose = "drill"
opens = "14:00"
closes = "18:00"
"""


@dataclass(frozen=True)
class Application:
    id: str
    account_class: str
    portal: account_pb2.Portal.ValueType
    option: str
    scope: str


USERS = Application("ccms", "user", account_pb2.PORTAL_CCMS, "ccms-otp-online", "online-functions")
ADMINISTRATORS = Application("dms", "da", account_pb2.PORTAL_DMS, "dms-otp-security", "security-management")


@dataclass
class Account:
    """Each is the only account of its firm."""

    id: str
    application: Application
    seed: bytes = field(default_factory=lambda: secrets.token_bytes(20))

    @property
    def name(self) -> str:
        collection = "users" if self.application is USERS else "delegatedAdmins"
        return f"participants/F{self.id}/{collection}/{self.id}"

    @property
    def first_roles(self) -> range:
        """The administrators' console has no roles."""
        return FIRST_ROLES if self.application is USERS else range(0)

    def role(self, number: int) -> str:
        return f"{self.application.id}/r{number}"


@dataclass
class MachineAccount:
    id: str
    firm: str
    keys: list[SigningKey] = field(
        default_factory=lambda: [SigningKey("EdDSA") for _ in range(KEYS_PER_MACHINE)]
    )
    client_id: str = ""

    @property
    def name(self) -> str:
        return f"participants/{self.firm}/machines/{self.id}"

    @property
    def key_ids(self) -> list[str]:
        return [hashlib.sha256(key.public).hexdigest() for key in self.keys]


class BoundedClock(Clock):
    """A clock that also knows how late it can be at the nodes, which jump before `now` does."""

    wanted_offset = 0.0

    def advance(self, to: float) -> None:
        self.wanted_offset = max(self.wanted_offset, to - time.time())
        super().advance(to)

    def latest(self) -> float:
        return time.time() + max(self.offset, self.wanted_offset)


def lanes_between(some: Iterable[str], others: Iterable[str]) -> list[Lane]:
    pairs = {
        pair for one in some for other in others if one != other for pair in ((one, other), (other, one))
    }
    return sorted(Lane(*pair, is_response) for pair in pairs for is_response in (False, True))


class Cluster:
    def __init__(self, folder: Path, binary: Path) -> None:
        self.folder, self.binary, self.creator = folder, binary, binary
        self.machines, self.journal = Machines(folder, binary), Journal(folder)
        self.cli = Cli(self.machines, self.journal, binary)
        self.machines.planted_fault = os.environ.get("TIDEMARK_PLANTED_FAULT", "")
        self.channels = Channels(self.machines)
        self.clock = BoundedClock(self.machines, self.channels)
        self.relays = Relays(lambda: {name: one.pid for name, one in self.machines.processes.copy().items()})
        self.users = [Account(f"U{n}", USERS) for n in range(USER_COUNT)]
        self.administrators = [Account(f"A{n}", ADMINISTRATORS) for n in range(ADMINISTRATOR_COUNT)]
        self.accounts = self.users + self.administrators
        # No client uses this administrator, whose firm has the machines.
        self.maker = Account("MAKER", ADMINISTRATORS)
        self.machine_accounts: list[MachineAccount] = []

    def use_previous_release(self, nodes: Iterable[str]) -> None:
        """Makes the cluster half-upgraded: that release creates it, and these nodes keep running it."""
        self.creator = Path(os.environ["TIDEMARK_PREVIOUS_BIN"])
        self.machines.binaries.update(dict.fromkeys(nodes, self.creator))

    def start(self, protection: str, has_witness: bool = False, has_drill: bool = False) -> None:
        self.protection = protection
        machines, members = self.machines, MEMBERS if has_witness else NODES
        flags = f"--host={','.join(map(machines.host, NODES))} --port={FRONT} --health --metrics"
        if has_witness:
            flags += f" --witness=automatic --witness-address={machines.host('witness')}:{PEER}"
        if has_drill:
            flags += f" --timetable={self.write('timetable.toml', TIMETABLE)}"
            # The jump to the drill is shorter than an assertion's life, so that its age refuses no replay.
            flags += f" --simulated-clock={FIRST_DAY}T13:57"
        else:
            flags += " --always-open"
        Cli(machines, self.journal, self.creator).run(f"init --dir=cluster {flags}")
        for name in members:
            host, file = machines.host(name), next(machines.home(name).glob("[nw]*.toml"))
            file.write_text(file.read_text().replace(f'{host}:{PEER}"', f'{host}:{BEHIND_RELAY}"'))
            self.relays.listen(name, (host, PEER), (host, BEHIND_RELAY))
        machines.start(*members)
        self.front = {node: self.channels.channel(node, FRONT, "front-ends/web-1") for node in NODES}
        self.back = {node: self.channels.channel(node, BACK, "back-ends/ccms-1") for node in NODES}
        self.channels.operators = {
            node: self.channels.channel(node, OPERATOR, "operators/alice") for node in NODES
        }
        until("the nodes to be ready", lambda: machines.is_ready(*NODES))
        self.await_service(EAST)
        if has_drill:
            self.clock.read()
        self.import_accounts()
        # A takeover needs a line that has not degraded. Other histories are shorter if it does so soon.
        self.set_protection(protection, degrade_after_ms=4000 if has_witness else 1000)

    def check_alive(self) -> None:
        """The others serve on after a crash, so a history alone would not show it."""
        for name, process in self.machines.processes.items():
            if (code := process.poll()) is not None:
                raise BenchError(f"process {name} exited with {code}: see {self.machines.log(name)}")

    def stop(self) -> None:
        self.machines.cut_power(*self.machines.processes)

    def write(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return name

    def import_accounts(self) -> None:
        roles = ",".join(f"r{number}" for number in (*FIRST_ROLES, *LATER_ROLES))
        self.cli.approve(f"application register {USERS.id} --role={roles}")
        firms, rows = "participant,name\n", "participant,id,class,name,password_hash,totp_secret,roles\n"
        for one in (*self.accounts, self.maker):
            firms += f"F{one.id},Firm\n"
            rows += f"F{one.id},{one.id},{one.application.account_class},Some Body,{imported_hash(PASSWORD)},"
            rows += f"{base64.b32encode(one.seed).decode()},{' '.join(map(one.role, one.first_roles))}\n"
        files = f"{self.write('accounts.csv', rows)} --participants={self.write('firms.csv', firms)}"
        self.cli.approve(f"account import {files}")

    def add_machine_accounts(self) -> None:
        self.cli.approve(f"application register {API} --api --machines --allow-drills --issuer={ORIGIN}")
        maker = Administrator(
            self.maker.id,
            self.maker.seed,
            self.front[EAST[0]],
            approve=lambda request: self.cli.change(f"request approve {request} --as=alice"),
            now=self.clock.now,
            request_id=self.clock.request_id,
        )
        accounts = [MachineAccount(f"M{n}", f"F{self.maker.id}") for n in range(MACHINE_COUNT)]
        client_ids = maker.create_machines(
            {one.name: [key.public_pem for key in one.keys] for one in accounts}
        )
        for account in accounts:
            account.client_id = client_ids[account.name]
        self.machine_accounts = accounts

    def set_protection(self, mode: str, degrade_after_ms: int) -> None:
        policy = run(self.binary, "policy", "show", env=self.machines.environment("operator"))
        policy = re.sub(r"(?m)^(protection|degrade_after_ms) = .*\n", "", policy)
        policy = f'protection = "{mode}"\ndegrade_after_ms = {degrade_after_ms}\n{policy}'
        self.cli.approve(f"policy set {self.write('policy.toml', policy)}")

    def metric(self, node: str, name: str) -> int:
        """Returns 0 if the node does not respond, or lacks the metric."""
        text = self.machines.get(node, METRICS, "/metrics") or ""
        found = re.search(rf"(?m)^tidemark_{re.escape(name)} (\d+)", text)
        return int(found[1]) if found else 0

    def leader(self, nodes: Iterable[str], line: str) -> str | None:
        """Returns the one of these nodes that leads in the latest term."""
        leaders = [node for node in nodes if self.metric(node, f'line_leader{{line="{line}"}}')]
        return max(leaders, key=lambda node: self.metric(node, f'line_term{{line="{line}"}}'), default=None)

    def has_gap(self, node: str) -> bool:
        """Whether the main line may still lack removals of a dropped history."""
        listed = self.cli.run(f"session answer-holds --list --node={node}").json()
        return any(history["gap"] for history in listed["histories"])

    def is_degraded(self, nodes: Iterable[str]) -> bool:
        return any(self.metric(node, "protection_degraded") for node in nodes)

    def await_service(self, nodes: tuple[str, ...]) -> None:
        until(f"nodes {nodes} to serve", lambda: all(self.metric(node, "serving") for node in nodes))
