"""HAProxy with the shipped configuration, and one more listener in front of the portal."""

import csv
import re
import socket
from pathlib import Path

from .machines import BACK, CENTRES, FRONT, HEALTH, METRICS, NODES, Machines

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
EXPORTER = METRICS + 1


def shipped_configuration(machines: Machines) -> str:
    """Returns the shipped file, with the addresses of these machines."""
    host = machines.host
    text = (DEPLOY / "steering/haproxy.cfg").read_text()
    text = re.sub(r"10\.([12])\.0\.(\d)", lambda at: host(NODES[3 * int(at[1]) + int(at[2]) - 4]), text)
    text = text.replace(":7443", f"{host('balancer')}:{FRONT}").replace(":7444", f"{host('balancer')}:{BACK}")
    return text.replace("7447", str(HEALTH)).replace(":8405", f"{host('balancer')}:{EXPORTER}")


class Balancer:
    def __init__(self, machines: Machines) -> None:
        self.machines = machines
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.portal_port: int = self.listener.getsockname()[1]

    def start(self) -> None:
        host = self.machines.host
        text = shipped_configuration(self.machines) + (
            f"listen portal\n mode http\n bind fd@{self.listener.fileno()}\n"
            f" server portal {host('portal')}:{FRONT} source 127.0.0.1\n"
            f"listen statistics\n mode http\n bind {host('balancer')}:{METRICS}\n stats uri /\n"
        )
        (self.machines.folder / "haproxy.cfg").write_text(text)
        command = ("haproxy", "-db", "-n", "200", "-f", "haproxy.cfg")
        self.machines.launch("balancer", *command, pass_fds=(self.listener.fileno(),))

    def has_followed(self) -> bool:
        """Whether all working nodes of one centre serve, and clients are sent to exactly those."""
        serving, working = self.machines.serving(), set(self.machines.working_nodes())
        if not serving or all(serving != working.intersection(nodes) for nodes in CENTRES.values()):
            return False
        rows = csv.DictReader((self.machines.get("balancer", METRICS, "/;csv") or "").splitlines())
        states = [row["status"] for row in rows if row["# pxname"] == "tidemark" and row["type"] == "2"]
        return states[: len(NODES)] == ["UP" if node in serving else "DOWN" for node in NODES]
