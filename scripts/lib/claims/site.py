"""The production shape: six nodes, a witness, HAProxy, the portal with its status page, and the jobs."""

import base64
import os
import re
import secrets
import shutil
import socket
import ssl
import subprocess
import time
import tomllib
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

from histories.relay import Lane, Relays
from identity_bench.processes import BenchError, run
from identity_bench.provider import PASSWORD, Person
from year.balancer import DEPLOY, shipped_configuration
from year.cli import ALREADY, COMMAND_S, DEGRADED, DONE, Cli, Result
from year.installation import imported_hash
from year.journal import Journal
from year.machines import BACK, CENTRES, FRONT, HEALTH, MEMBERS, METRICS, NODES, PEER, Machines
from year.waiting import until

from .record import Truth

# Where a peer listener really is. Its registered port belongs to the relay.
BEHIND_RELAY = METRICS + 1
# Two people log in each second, so nobody needs a second code within three minutes.
PEOPLE = 400
STATUS_PAGE = BACK
# The profile of an operator who lists the nodes of west first.
WEST_FIRST = "cluster/west-first.toml"
ACCEPTED = (DONE, DEGRADED, ALREADY)


class Site:
    def __init__(self, folder: Path, binary: Path) -> None:
        self.folder, self.binary = folder, binary
        self.machines, self.journal = Machines(folder, binary), Journal(folder)
        # Linux may share the CPU by session. With one each, processes compete as separate machines do.
        self.machines.options = {"start_new_session": True}
        self.cli = Cli(self.machines, self.journal, binary)
        self.relays = Relays(lambda: {name: one.pid for name, one in self.machines.processes.copy().items()})
        self.people = [Person(number, secrets.token_bytes(20)) for number in range(PEOPLE)]
        self.portal_url = f"https://{self.machines.host('portal')}:{FRONT}"
        # The only front end and the only back end. The portal and the gRPC clients share them.
        self.callers = {"front-end": "web-1", "back-end": "ccms-1"}
        self.faults: set[str] = set()

    def write(self, name: str, text: str) -> None:
        new = self.folder / f"{name}.new"
        new.touch(0o600)
        new.write_text(text)
        new.replace(self.folder / name)

    def install(self) -> None:
        machines, host = self.machines, self.machines.host
        self.cli.run(
            f"init --dir=cluster --always-open --time-zone=UTC --health --metrics --port={FRONT} "
            f"--host={','.join(map(host, NODES))} --witness=automatic "
            f"--witness-address={host('witness')}:{PEER} --scripts=drill,backup,status"
        )
        for name in MEMBERS:
            file = next(machines.home(name).glob("[nw]*.toml"))
            file.write_text(file.read_text().replace(f':{PEER}"', f':{BEHIND_RELAY}"'))
            self.relays.listen(name, (host(name), PEER), (host(name), BEHIND_RELAY))
        self.issue_web_certificate()
        self.name_addresses("")
        machines.start(*MEMBERS)
        self.start_balancer()
        until("the nodes to be ready", lambda: machines.is_ready(*NODES) and machines.serving())
        self.approve("script approve --set-up=cluster/operators/set-up.toml")
        self.import_people()
        self.name_addresses(
            f'[public]\nportals = ["{self.portal_url}"]\nca = "{self.folder}/web-ca.pem"\n'
            f'balancers = ["{host("balancer")}:{FRONT}", "{host("balancer")}:{BACK}"]\n'
        )
        # A binary that does not know public addresses refuses the profile.
        if self.cli.execute(["caller", "list"]).code != DONE:
            self.name_addresses("")
        head, *nodes = (machines.cluster / "profile.toml").read_text().split("[[node]]")
        self.write(WEST_FIRST, "[[node]]".join([head, *nodes[3:], *nodes[:3]]))
        self.write("portal.key", secrets.token_hex(32))
        self.start_portal()
        (self.folder / "backups").mkdir()
        shutil.copy(Path(__file__).parents[1] / "year/sign-certificate", self.folder)

    def stop(self) -> None:
        self.machines.cut_power(*self.machines.processes)

    def name_addresses(self, table: str) -> None:
        """Replaces the table in every profile. The one from `init` may name hosts that are not ours."""
        for file in self.machines.cluster.rglob("*profile.toml"):
            text = re.sub(r"(?ms)^\[public\]\n.*?(?=^\[|\Z)", "", file.read_text())
            if "public" in tomllib.loads(text):
                raise BenchError(f"cannot remove the public addresses from {file}")
            file.write_text(f"{text}\n{table}")

    def issue_web_certificate(self) -> None:
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        for flags in (
            "-subj /CN=web-ca -keyout web-ca.key -out web-ca.pem -addext keyUsage=keyCertSign",
            "-subj /CN=portal -keyout web.key -out web.pem -CA web-ca.pem -CAkey web-ca.key "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{self.machines.host('portal')}",
        ):
            run(*request.split(), *flags.split(), cwd=self.folder)
        self.web_tls = ssl.create_default_context(cafile=self.folder / "web-ca.pem")
        self.operator_tls = ssl.create_default_context(cafile=self.folder / "web-ca.pem")
        alice = self.machines.cluster / "operators/alice"
        self.operator_tls.load_cert_chain(f"{alice}.pem", f"{alice}.key")

    def import_people(self) -> None:
        rows, hashed = ["participant,id,class,name,email,password_hash,totp_secret"], imported_hash(PASSWORD)
        for one in self.people:
            rows.append(f"C1,{one.user_id},user,Some Body,,{hashed},{base64.b32encode(one.seed).decode()}")
        self.write("accounts.csv", "\n".join(rows))
        self.write("firms.csv", "participant,name\nC1,Harbour Securities\n")
        self.approve("account import accounts.csv --participants=firms.csv")

    def start_portal(self) -> None:
        host, profile = self.machines.host("portal"), (self.machines.cluster / "profile.toml").read_text()
        for first, current in zip(("web-1", "ccms-1"), self.callers.values(), strict=True):
            profile = profile.replace(first, current)
        self.write("cluster/portal-callers.toml", profile)
        self.write(
            "portal.toml",
            f'listen = "{host}:{FRONT}"\npublic_url = "{self.portal_url}"\ntrusted_proxies = ["127.0.0.1"]\n'
            'profile = "cluster/portal-callers.toml"\ncookie_key = "portal.key"\n'
            f'health.listen = "{host}:{HEALTH}"\nmetrics.listen = "{host}:{METRICS}"\n'
            '[tls]\ncert = "web.pem"\nkey = "web.key"\n'
            f'[status]\nlisten = "{host}:{STATUS_PAGE}"\ncert = "web.pem"\nkey = "web.key"\n'
            'operator_ca = "cluster/ca/operator.pem"\nprofile = "cluster/scripts/status.profile.toml"\n',
        )
        self.machines.launch("portal", self.binary, "portal", "--config=portal.toml")

    def status_page(self, path: str = "/") -> tuple[int, str, bytes]:
        """Returns the status, the content type and the body, as an operator's browser gets them."""
        host = self.machines.host("portal")
        with closing(HTTPSConnection(host, STATUS_PAGE, timeout=20, context=self.operator_tls)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.getheader("Content-Type", ""), response.read()

    def start_balancer(self) -> None:
        host, text = self.machines.host("balancer"), shipped_configuration(self.machines)
        self.has_exporter = "prometheus-exporter" in text
        text = text.replace("\nglobal\n", f"\nglobal\n    stats socket {host}:{HEALTH} level admin\n")
        self.write("haproxy.cfg", text)
        self.machines.launch("balancer", "haproxy", "-db", "-n", "200", "-f", "haproxy.cfg")

    def set_balancer_servers(self, verb: str) -> None:
        """Enables or disables every server, as an operator does for maintenance."""
        section, commands = "", []
        for words in map(str.split, (self.folder / "haproxy.cfg").read_text().splitlines()):
            if words[:1] in (["listen"], ["backend"]):
                section = words[1]
            elif words[:1] == ["server"]:
                commands.append(f"{verb} server {section}/{words[1]}")
        with socket.create_connection((self.machines.host("balancer"), HEALTH), timeout=10) as admin:
            admin.sendall(f"{';'.join(commands)}\n".encode())
            if problem := admin.makefile().read().strip():
                raise BenchError(f"HAProxy did not {verb} its servers: {problem}")

    def approve(self, command: str) -> None:
        for operator in ("alice", "bob"):
            self.cli.run(f"{command} --reason=soak --as={operator}", ACCEPTED)

    def execute(self, *command: object, **variables: str) -> Result:
        """Runs a program in the operator's environment, with its output for people."""
        words, environment = [str(word) for word in command], self.machines.environment("operator")
        try:
            done = subprocess.run(
                words,
                cwd=self.folder,
                env=environment | variables,
                input="",
                capture_output=True,
                text=True,
                timeout=COMMAND_S,
            )
        except subprocess.TimeoutExpired:
            raise BenchError(f"`{' '.join(words)}` did not end in {COMMAND_S} s") from None
        self.journal.debug(f"$ {' '.join(words)} => {done.returncode} {(done.stdout + done.stderr)[-3000:]}")
        return Result(done.returncode, done.stdout, done.stderr)

    def run_backup_job(self) -> Result:
        return self.execute(
            DEPLOY / "backup/run",
            TIDEMARK_BIN=os.fspath(self.binary),
            TIDEMARK_PROFILE="cluster/scripts/backup.profile.toml",
            TIDEMARK_BACKUP_TO="backups",
            TIDEMARK_BACKUP_KEEP="2",
        )

    def truth(self) -> Truth:
        running = frozenset(filter(self.machines.runs, (*MEMBERS, "portal", "balancer")))
        at, faults, serving = time.time(), frozenset(self.faults), self.machines.serving()

        def is_linked(node: str) -> bool:
            lanes = (self.relays.lanes.get(Lane(node, "witness", way)) for way in (False, True))
            return not any(lane and lane.holds for lane in lanes)

        return Truth(
            at,
            running,
            faults,
            serving=frozenset(name for name, nodes in CENTRES.items() if serving.intersection(nodes)),
            linked_to_witness=frozenset(name for name, nodes in CENTRES.items() if is_linked(nodes[0])),
        )
