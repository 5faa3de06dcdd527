"""A cluster on the real clock with two APIs, and firms that create their machines."""

import base64
import secrets
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

from claims.site import Site
from identity_bench.assertions import SigningKey
from identity_bench.machine_set_up import Administrator
from identity_bench.processes import run
from identity_bench.provider import CLIENT_ID, PASSWORD, REDIRECT_URI, Person
from identity_bench.web import FORM, Response
from pool import new_request_id
from tidemark.admin.v1 import change_request_service_pb2 as changes
from tidemark.admin.v1.account_service_pb2 import GetAccountRequest
from tidemark.admin.v1.account_service_pb2_grpc import AccountServiceStub
from tidemark.admin.v1.change_request_service_pb2_grpc import ChangeRequestServiceStub
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from totp import CODE_STEP_SECONDS, code_step, one_time_code
from year.installation import imported_hash
from year.machines import BACK, FRONT, MEMBERS, NODES, PEER
from year.rpc import Channels, call
from year.waiting import until

from .web import Listener

API, OTHER_API = "payments", "ledger"
API_HOST = "api.example.com"
TOKEN_PATH = "/oauth2/token"
# Each machine has a firm of its own, so that its checker need not wait for an unused code.
FIRMS = tuple(f"C{number}" for number in range(1, 8))


def one_code_ago() -> float:
    """A login with the previous code leaves the current one for a step-up."""
    # The code must not be two steps old when it arrives.
    if (left := -time.time() % CODE_STEP_SECONDS) < 3:
        time.sleep(left + 0.01)
    return time.time() - CODE_STEP_SECONDS


@dataclass
class Machine:
    user_id: str
    firm: str
    client_id: str


class GatewaySite(Site):
    """nginx has the portal's public address, and the gateways have the balancer's."""

    def __init__(self, folder: Path, binary: Path) -> None:
        super().__init__(folder, binary)
        self.channels = Channels(self.machines)
        # Only the first has a role.
        self.people = [Person(number, secrets.token_bytes(20)) for number in range(2)]
        self.seeds = {f"{firm}{duty}": secrets.token_bytes(20) for firm in FIRMS for duty in "AB"}
        self.unused_firms = iter(FIRMS)
        self.secrets: dict[str, str] = {}
        self.private_portal = Listener("the portal's own port", (self.machines.host("portal"), BACK))
        # It is about noon there, so no drill crosses midnight.
        self.zone = ZoneInfo(f"Etc/GMT{time.gmtime().tm_hour - 12:+}")

    def local_time(self, seconds: float) -> datetime:
        return datetime.fromtimestamp(seconds, self.zone)

    def address_flags(self, nodes: tuple[str, ...]) -> str:
        flags = f"--host={','.join(map(self.machines.host, nodes))} --port={FRONT} --health --metrics"
        if nodes == NODES:
            return f"{flags} --witness=automatic --witness-address={self.machines.host('witness')}:{PEER}"
        return f"{flags} --single-centre --nodes=1"

    def set_up(self, nodes: tuple[str, ...]) -> None:
        """`nodes` is all six, or only the first."""
        self.cli.run(f"init --dir=cluster --always-open --time-zone={self.zone} {self.address_flags(nodes)}")
        self.issue_web_certificate()
        self.issue_api_certificate()
        self.public_portal = Listener("the portal", (self.machines.host("portal"), FRONT), tls=self.web_tls)
        self.write("portal.key", secrets.token_hex(32))
        self.start_cluster(nodes)
        common = f"--issuer={self.portal_url} --allow-drills"
        for application, flags in {
            API: "--api --machines --role=reader --role=writer --require-role",
            OTHER_API: "--api --machines",
            CLIENT_ID: f"--redirect-uri={REDIRECT_URI} --audience={API}",
        }.items():
            registered = self.cli.approve(f"application register {application} {common} {flags}")
            self.secrets[application] = registered.json()["client_secret"]
        self.import_people()

    def start_cluster(self, nodes: tuple[str, ...]) -> None:
        machines = self.machines
        self.name_addresses("")
        machines.start(*(MEMBERS if nodes == NODES else nodes))
        until("the nodes to be ready", lambda: machines.is_ready(*nodes) and machines.serving())
        self.front = {node: self.channels.channel(node, FRONT, "front-ends/web-1") for node in nodes}
        self.start_portal()

    def issue_api_certificate(self) -> None:
        """The examples call the API by its address, because its name does not resolve."""
        request = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api "
            "-keyout api.key -out api.pem -CA web-ca.pem -CAkey web-ca.key -addext basicConstraints=CA:FALSE "
            f"-addext subjectAltName=DNS:{API_HOST},IP:{self.machines.host('balancer')}"
        )
        run(*request.split(), cwd=self.folder)

    def start_portal(self) -> None:
        self.write(
            "portal.toml",
            f'listen = "{self.machines.host("portal")}:{BACK}"\npublic_url = "{self.portal_url}"\n'
            'trusted_proxies = ["127.0.0.1"]\nprofile = "cluster/profile.toml"\ncookie_key = "portal.key"\n'
            f'[[application]]\nid = "{API}"\napi = "{API}"\n',
        )
        self.machines.launch("portal", self.binary, "portal", "--config=portal.toml")
        until("the portal", lambda: self.private_portal.call("/").status == 200)

    def import_people(self) -> None:
        def row(firm: str, user_id: str, account_class: str, seed: bytes, roles: str = "") -> str:
            credentials = f"{imported_hash(PASSWORD)},{base64.b32encode(seed).decode()}"
            return f"{firm},{user_id},{account_class},Some Body,{credentials},{roles}\n"

        rows = "participant,id,class,name,password_hash,totp_secret,roles\n"
        rows += "".join(row(user_id[:-1], user_id, "da", seed) for user_id, seed in self.seeds.items())
        for person, roles in zip(self.people, (f"{API}/reader {API}/writer", ""), strict=True):
            rows += row(FIRMS[0], person.user_id, "user", person.seed, roles)
        self.write("accounts.csv", rows)
        self.write("firms.csv", "participant,name\n" + "".join(f"{firm},Firm\n" for firm in FIRMS))
        self.approve("account import accounts.csv --participants=firms.csv")

    def create_machine(self, public_key: str) -> Machine:
        """A maker requests a machine with the role `reader`, and a checker approves it with a step-up."""
        firm, channel = next(self.unused_firms), self.front[NODES[0]]
        logins, requests = AuthServiceStub(channel), ChangeRequestServiceStub(channel)
        name = f"participants/{firm}/machines/{firm}M"
        maker, checker = (
            Administrator(user_id, self.seeds[user_id], channel, print, now=one_code_ago).log_in()
            for user_id in (f"{firm}A", f"{firm}B")
        )
        key = changes.NewMachineKey(public_key=public_key)
        act = changes.ChangeAct(
            create=changes.NewAccount(title="Batch job", roles=[f"{API}/reader"], key=key)
        )
        create = changes.CreateChangeRequestRequest(
            request_id=new_request_id(), account=name, act=act, reason="set-up"
        )
        change = call(requests.CreateChangeRequest, create, maker).name
        begin = auth.BeginStepUpRequest(
            request_id=new_request_id(), act=auth.STEP_UP_ACT_APPROVE_CHANGE_REQUEST, resource=change
        )
        verify = auth.VerifyStepUpRequest(
            request_id=new_request_id(),
            step_up_id=call(logins.BeginStepUp, begin, checker).step_up_id,
            code=one_time_code(self.seeds[f"{firm}B"], code_step()),
        )
        call(logins.VerifyStepUp, verify, checker)
        approve = changes.ApproveChangeRequestRequest(request_id=new_request_id(), name=change)
        call(requests.ApproveChangeRequest, approve, checker)
        found = call(AccountServiceStub(channel).GetAccount, GetAccountRequest(name=name), maker)
        return Machine(found.account.user_id, firm, found.account.client_id)

    def token_request(self, machine: Machine, key: SigningKey, api: str = API, ahead_s: float = 0) -> str:
        return key.token_request(machine.client_id, self.portal_url, api, time.time() + ahead_s)

    def exchange(self, request: str) -> Response:
        return self.public_portal.call(TOKEN_PATH, FORM, request)

    def suspend(self, user_id: str) -> None:
        self.cli.change(f"account suspend {user_id}")
