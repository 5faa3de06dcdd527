"""Holds one incident, so that a person can look at the status page and run commands."""

import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from year.machines import OPERATOR

from .play import HOLD_S, Play
from .watch import Watch

STAGE_S = 3600


def stage(watch: Watch, case: str) -> None:
    site = watch.site

    class Handler(BaseHTTPRequestHandler):
        """Presents an operator's certificate, so that the browser needs none."""

        timeout = 30

        def do_GET(self) -> None:
            try:
                status, content_type, body = site.status_page(self.path)
            except OSError as error:
                status, content_type, body = 502, "text/plain", f"The portal is down: {error}\n".encode()
            self.send_response(status)
            self.send_header("Content-Type", content_type)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *arguments: object) -> None:
            """Keeps the requests out of the output."""

    play = Play(watch, case)
    for name in play.names if case else ():
        play.cause(name)
        time.sleep(HOLD_S)
    host = site.machines.host("portal")
    with ThreadingHTTPServer((host, OPERATOR), Handler) as server:
        print(f"The status page is at http://{host}:{OPERATOR}/")
        print(f"For commands:  export TIDEMARK_PROFILE={site.machines.cluster}/profile.toml")
        print("Ctrl-C ends the incident and removes the cluster. It ends by itself in an hour.")
        server.timeout, deadline = 1, time.monotonic() + STAGE_S
        while time.monotonic() < deadline:
            server.handle_request()
