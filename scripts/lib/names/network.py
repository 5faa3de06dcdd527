"""A DNS server, a hosts file and stand-ins for nodes, inside the caller's mount and network namespaces."""

import socket
import struct
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from pathlib import Path

DOMAIN = "dc.test"
DNS_ADDRESS = "127.0.0.53"
TYPE_A = 1


class Failure(Enum):
    """The ways in which DNS loses a name, with their response codes."""

    EMPTY = 0
    SERVFAIL = 2
    NXDOMAIN = 3
    REFUSED = 5
    SILENCE = None


class Names:
    """Replaces the namespace's resolv.conf and hosts file, and serves DNS."""

    def __init__(self, folder: Path) -> None:
        if [name for _, name in socket.if_nameindex()] != ["lo"]:
            raise RuntimeError("this needs namespaces of its own")
        self.records: dict[str, list[str] | Failure] = {}
        self.hosts = folder / "hosts"
        self.hosts_lock = threading.Lock()
        for name, text in (
            ("hosts", "127.0.0.1 localhost\n"),
            # There is no route to the first server, as when a machine boots before its network.
            ("resolv.conf", f"search {DOMAIN}\nnameserver 192.0.2.53\nnameserver {DNS_ADDRESS}\n"),
            ("nsswitch.conf", "hosts: files dns\n"),
        ):
            (folder / name).write_text(text)
            subprocess.run(["mount", "--bind", folder / name, f"/etc/{name}"], check=True)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((DNS_ADDRESS, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def set_host(self, name: str, address: str | None) -> None:
        with self.hosts_lock, self.hosts.open("r+") as file:
            # In place, and with every line at its old offset, because other cases read it meanwhile.
            lines = file.read().splitlines()
            entry = f"{address or '#':15} {name}"
            updated = [entry if line.endswith(f" {name}") else line for line in lines]
            file.seek(0)
            file.write("\n".join(updated if entry in updated else [*updated, entry]) + "\n")

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(4096)
            if response := self.respond(query):
                self.socket.sendto(response, client)

    def respond(self, query: bytes) -> bytes | None:
        labels, end = [], 12
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode().lower())
            end += 1 + length
        (kind,) = struct.unpack_from("!H", query, end + 1)
        record = self.records.get(".".join(labels), Failure.NXDOMAIN)
        if record is Failure.SILENCE:
            return None
        code, answers = 0, []
        if isinstance(record, Failure):
            code = record.value
        elif kind == TYPE_A:
            answers = [
                struct.pack("!HHHIH4s", 0xC00C, TYPE_A, 1, 1, 4, socket.inet_aton(ip)) for ip in record
            ]
        header = query[:2] + struct.pack("!5H", 0x8180 | code, 1, len(answers), 0, 0)
        return header + query[12 : end + 5] + b"".join(answers)


class Node:
    """Passes health checks at `port` + 4, and sends its own address to whoever connects to `port`."""

    def __init__(self, address: str, port: int) -> None:
        self.address = address
        self.is_serving = True
        for listener, respond in ((port, self.identify), (port + 4, self.report_health)):
            server = socket.create_server((address, listener))
            threading.Thread(target=self.serve, args=(server, respond), daemon=True).start()

    def identify(self, connection: socket.socket) -> None:
        connection.sendall(self.address.encode())

    def report_health(self, connection: socket.socket) -> None:
        is_refused = b"/serving" in connection.recv(4096) and not self.is_serving
        connection.sendall(b"HTTP/1.0 %d -\r\n\r\n" % (503 if is_refused else 200))

    @staticmethod
    def serve(server: socket.socket, respond: Callable[[socket.socket], None]) -> None:
        while True:
            with server.accept()[0] as connection, suppress(OSError):
                respond(connection)
