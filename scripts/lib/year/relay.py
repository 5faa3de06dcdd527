"""An SMTP relay with TLS, which keeps the codes that it receives."""

import socketserver
import ssl
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any

from identity_bench.processes import run
from mailed import codes_in

from .waiting import until

IDLE_S = 300


class Relay(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        request = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=relay "
            "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE "
            "-keyout relay.key -out relay.pem"
        )
        run(*request.split(), cwd=folder)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(folder / "relay.pem", folder / "relay.key")
        self.settings = (
            '\n[mail]\nfrom = "Clearing House <no-reply@clearing.example>"\n[mail.smtp]\nhost = "127.0.0.1"\n'
            f'port = {self.server_address[1]}\nsecurity = "tls"\nanchors = "{folder}/relay.pem"\n'
        )
        self.codes: dict[str, str] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        request.settimeout(IDLE_S)
        with suppress(OSError), self.tls.wrap_socket(request, server_side=True) as stream:
            stream.sendall(b"220 relay\r\n")
            lines = stream.makefile("rb")
            for line in lines:
                if line.startswith(b"DATA"):
                    stream.sendall(b"354 continue\r\n")
                    self.keep(b"".join(iter(lambda: lines.readline() or b".\r\n", b".\r\n")))
                stream.sendall(b"221 closing\r\n" if line.startswith(b"QUIT") else b"250 ok\r\n")

    def keep(self, content: bytes) -> None:
        self.codes.update(codes_in(content))

    def code_for(self, address: str) -> str:
        return until(f"a code for {address}", lambda: self.codes.pop(address, None), 30)
