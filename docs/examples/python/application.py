"""A minimal OpenID Connect application for docs/start/getting-started.md.

It greets whoever logs in, and keeps no session. In production, use an OpenID Connect library.
"""

import base64
import hashlib
import json
import re
import secrets
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit
from urllib.request import ProxyHandler, Request, build_opener

ISSUER = "http://localhost:8400"
PORT = 8401
CLIENT = {"client_id": "hello", "redirect_uri": f"http://localhost:{PORT}/callback"}


def fetch(request: Request) -> dict[str, str]:
    with build_opener(ProxyHandler({})).open(request, timeout=10) as response:
        return dict(json.load(response))


class Application(BaseHTTPRequestHandler):
    timeout = 30

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if url.path == "/":
            self.begin_login()
        elif url.path == "/callback":
            self.finish_login(dict(parse_qsl(url.query)))
        else:
            self.reply(404, "Not found")

    def begin_login(self) -> None:
        # PKCE: only the browser that holds this verifier can redeem the code.
        verifier = secrets.token_urlsafe(32)
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"=")
        query = CLIENT | {
            "response_type": "code",
            "scope": "openid profile",
            "code_challenge": challenge.decode(),
            "code_challenge_method": "S256",
        }
        self.send_response(303)
        self.send_header("Set-Cookie", f"hello_verifier={verifier}; HttpOnly; SameSite=Lax")
        self.send_header("Location", f"{ISSUER}/oauth2/authorize?{urlencode(query)}")
        self.end_headers()

    def finish_login(self, query: dict[str, str]) -> None:
        cookie = re.search(r"\bhello_verifier=([\w-]+)", self.headers.get("Cookie", ""))
        if cookie is None or "code" not in query:
            return self.reply(400, f"Login failed: {query.get('error', 'it did not start here')}")
        form = {"grant_type": "authorization_code", "code": query["code"], "code_verifier": cookie[1]}
        try:
            tokens = fetch(Request(f"{ISSUER}/oauth2/token", urlencode(CLIENT | form).encode()))
            bearer = {"Authorization": f"Bearer {tokens['access_token']}"}
            person = fetch(Request(f"{ISSUER}/oauth2/userinfo", headers=bearer))
        except OSError as error:
            return self.reply(502, f"Login failed: {error}. Start again at http://localhost:{PORT}")
        self.reply(200, f"Hello, {person['name']}\n\n{json.dumps(person, indent=2)}")

    def reply(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        """Logs nothing, because the callback's URL holds a code."""


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", PORT), Application).serve_forever()
