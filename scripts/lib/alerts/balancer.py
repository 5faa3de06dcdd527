"""HAProxy with the shipped configuration, in front of the site's two nodes."""

import re
import socket
from pathlib import Path

SHIPPED = Path(__file__).resolve().parents[3] / "deploy/steering/haproxy.cfg"
SOCKET = "haproxy.socket"


def configuration(front: int, metrics: int, nodes: dict[str, tuple[int, int]]) -> str:
    """`nodes` has the front and health ports of each server to keep, by its shipped address."""
    text = SHIPPED.read_text().replace("    bind :7444\n", "")
    settings = f"    maxconn 200\n    stats socket unix@{SOCKET} level admin\n"
    text = text.replace("\nglobal\n", f"\nglobal\n{settings}")
    text = text.replace(":7443", f"127.0.0.1:{front}").replace(":8405", f"127.0.0.1:{metrics}")
    for address, (port, health) in nodes.items():
        text = text.replace(f"{address} check port 7447", f"{address} check port {health}")
        text = text.replace(f" {address} ", f" 127.0.0.1:{port} ")
    return re.sub(r" +server \S+ 10\..*\n", "", text)


def switch_servers(folder: Path, action: str) -> None:
    """Runs `enable` or `disable` on every server."""
    for name in ("east-1", "west-1", "told-east-1", "told-west-1"):
        with socket.socket(socket.AF_UNIX) as admin:
            admin.settimeout(10)
            admin.connect(str(folder / SOCKET))
            admin.sendall(f"{action} server tidemark/{name}\n".encode())
            admin.recv(1024)
