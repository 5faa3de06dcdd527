"""Two centres of one node, a witness, a portal and a balancer, on clocks and disks that we control."""

import os
import signal
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import local_cluster
from identity_bench.processes import BenchError, run
from identity_bench.web import ORIGIN

from . import balancer

NODES = ("1", "2")
MEMBERS = ("witness", *NODES)
WAIT_S = 120
# Offsets from the first port. Node 2's ports are ten above node 1's, and the witness has 8 and 9.
HEALTH, METRICS, CARD, OUTSIDE = 4, 5, 6, 7
PORTAL, PORTAL_HEALTH, PORTAL_METRICS, PROMETHEUS = 16, 17, 18, 19
BALANCER, BALANCER_METRICS = 20, 21
# A script that stands for a key service. It "wraps" by swapping case, and fails while a file exists.
KEY_HOOK = '#!/bin/sh\n[ ! -e "$0.broken" ] && tr A-Za-z a-zA-Z\n'


def until(goal: str, check: Callable[[], object]) -> None:
    """Repeats a check until it returns a true value."""
    local_cluster.until(goal, check, WAIT_S, BenchError, OSError)


def get(port: int, path: str) -> str:
    with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
        return str(response.read().decode())


class OutsideServer(HTTPServer):
    """The card authority's download server, and an application's address for logouts."""

    def __init__(self, port: int) -> None:
        self.revocation_list = b""
        self.logout_status = 204
        server = self

        class Handler(BaseHTTPRequestHandler):
            timeout = 2

            def do_GET(self) -> None:
                self.send_response(200 if server.revocation_list else 404)
                self.end_headers()
                self.wfile.write(server.revocation_list)

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                self.send_response(server.logout_status)
                self.end_headers()

            def log_message(self, format: str, *arguments: object) -> None:
                """Keeps the requests out of the test's output."""

        super().__init__(("127.0.0.1", port), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Site(local_cluster.LocalCluster):
    """The folder must be a tmpfs of its own, so that its size can change."""

    def __init__(self, folder: Path, port: int) -> None:
        super().__init__(folder, os.environ["TIDEMARK_BIN"], process_group=0)
        self.port = port
        self.outside = OutsideServer(port + OUTSIDE)
        self.outside_url = f"http://127.0.0.1:{port + OUTSIDE}"
        # How far the clocks are ahead of the real time, in seconds.
        self.ahead_s = 0
        self.fakes_uptime = False

    def write(self, name: str, text: str, mode: int = 0o600) -> Path:
        new = self.folder / f"{name}.new"
        new.write_text(text)
        new.chmod(mode)
        return new.replace(self.folder / name)

    def set_clock(self, ahead_s: int, *names: str) -> None:
        for name in names:
            self.write(f"{name}.clock", f"{ahead_s:+}\n")

    def environment(self, name: str) -> dict[str, str]:
        if name in ("balancer", "prometheus"):
            return dict(os.environ)
        return super().environment(name) | {
            "LD_PRELOAD": os.environ["TIDEMARK_FAKETIME"],
            "FAKETIME_TIMESTAMP_FILE": str(self.folder / f"{name}.clock"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "0" if self.fakes_uptime and name in NODES else "1",
            "NO_FAKE_STAT": "1",
            "RESOLV_MULTI": "on",
        }

    def cli(self, command: str) -> str:
        return run(self.binary, *command.split(), cwd=self.folder, env=self.environment("operator"))

    def attempt(self, command: str, typed: str = "") -> str:
        """Runs a command whose exit code does not matter, and returns its stdout."""
        return self.execute(*command.split(), timeout=60, typed=typed).stdout

    def approve(self, command: str) -> str:
        """Runs a command as both operators, and returns the second one's output."""
        self.cli(f"{command} --as=alice")
        return self.cli(f"{command} --as=bob")

    def reload(self, name: str) -> None:
        self.processes[name].send_signal(signal.SIGHUP)

    def node_port(self, node: str, offset: int) -> int:
        return self.port + 10 * NODES.index(node) + offset

    def await_ready(self, *nodes: str) -> None:
        until(f"nodes {nodes}", lambda: all(get(self.node_port(node, HEALTH), "/readyz") for node in nodes))

    def node_settings(self, node: str) -> str:
        return (self.folder / f"cluster/nodes/{node}/node.toml").read_text()

    def reconfigure(self, node: str, settings: str) -> None:
        """Restarts a node with this `node.toml`."""
        self.power_off(node)
        self.write(f"cluster/nodes/{node}/node.toml", settings)
        self.start(node)

    def stop_and_set_clocks(self, ahead_s: int) -> None:
        """Stops tidemark's processes first, because a running node holds a step of its clock back."""
        self.power_off("portal", *reversed(MEMBERS))
        self.ahead_s = ahead_s
        self.set_clock(ahead_s, "operator", "portal", *MEMBERS)

    def restart_at(self, ahead_s: int) -> None:
        self.stop_and_set_clocks(ahead_s)
        self.start(*MEMBERS, "portal")

    def resize_disk(self, size: str) -> None:
        run("mount", "-o", f"remount,size={size}", self.folder)

    def set_policy(self, key: str, value: int) -> None:
        lines = [line for line in self.cli("policy show").splitlines() if not line.startswith(f"{key} =")]
        self.write("policy.toml", "\n".join([f"{key} = {value}", *lines]))
        self.approve("policy set policy.toml --reason=test")

    def back_up(self) -> None:
        (self.folder / "backup").unlink(missing_ok=True)
        self.cli("backup take --out=backup --reason=test")
        self.cli("backup verify backup --online")

    def point_balancer_name_at(self, *addresses: str) -> None:
        lines = ["127.0.0.1 localhost", *(f"{address} balancer.test" for address in addresses)]
        (self.folder / "hosts").write_text("\n".join(lines) + "\n")

    def install_balancer(self) -> None:
        """Also names it and the portal in the profile, so that the portal probes both."""
        self.point_balancer_name_at("127.0.0.1")
        run("mount", "--bind", self.folder / "hosts", "/etc/hosts")
        ports = [(self.node_port(node, 0), self.node_port(node, HEALTH)) for node in NODES]
        servers = dict(zip(("10.1.0.1", "10.2.0.1"), ports, strict=True))
        text = balancer.configuration(self.port + BALANCER, self.port + BALANCER_METRICS, servers)
        self.launch("balancer", "haproxy", "-db", "-f", self.write("haproxy.cfg", text))
        with (self.folder / "cluster/profile.toml").open("a") as profile:
            profile.write(
                f'\n[public]\nportals = ["http://127.0.0.1:{self.port + PORTAL}"]\n'
                f'balancers = ["balancer.test:{self.port + BALANCER}"]\n'
            )

    def install(self) -> None:
        self.set_clock(0, "operator", "portal", *MEMBERS)
        keys = self.write("key-hook", KEY_HOOK, 0o700)
        (self.folder / "mail").mkdir()
        self.write("settings.toml", f'[mail]\nfolder = "{self.folder}/mail"\n')
        self.cli(
            f"init --dir=cluster --nodes=1 --always-open --time-zone=UTC --health --metrics "
            f"--port={self.port} --witness=automatic --node-settings=settings.toml "
            f"--wrap=east=hook:{keys} --wrap=west=hook:{keys} --wrap=recovery=file:recovery.key"
        )
        self.write(
            "cluster/nodes/1/node.toml",
            f'{self.node_settings("1")}\n[card_login]\nlisten = "127.0.0.1:{self.port + CARD}"\n'
            'certificate = "node.pem"\nprivate_key = "node.key"\n'
            f'return_urls = {{ web-1 = "{ORIGIN}/card/return" }}\n',
        )
        self.write("portal.key", os.urandom(32).hex())
        self.write(
            "portal.toml",
            f'listen = "127.0.0.1:{self.port + PORTAL}"\npublic_url = "{ORIGIN}"\n'
            'trusted_proxies = ["127.0.0.1"]\nprofile = "cluster/profile.toml"\ncookie_key = "portal.key"\n'
            f'health.listen = "127.0.0.1:{self.port + PORTAL_HEALTH}"\n'
            f'metrics.listen = "127.0.0.1:{self.port + PORTAL_METRICS}"\n',
        )
        self.install_balancer()
        self.start(*MEMBERS, "portal")
        self.await_ready(*NODES)
        self.back_up()
