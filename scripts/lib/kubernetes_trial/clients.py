"""A stock front end, a back end and a browser, which keep their own record of the results."""

import base64
import re
import secrets
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import grpc
from channel import connect
from identity_bench.provider import PASSWORD, Person
from login import BackEnd, FrontEnd, reason
from year.installation import imported_hash

from .cluster import approve, resources
from .manual import Manual, TrialError, require, shell, until

NAME = "login.example.net"
OPTION = "ccms-otp-online"
# Each logs in once, so that no login ends an earlier token.
PEOPLE = 4000


def channel(target: str, folder: str, identity: str) -> grpc.Channel:
    return connect(
        target,
        NAME,
        service_config="/usr/share/tidemark/proto/service-config.json",
        ca=f"{folder}/ca/peer.pem",
        cert=f"{folder}/{identity}.pem",
        key=f"{folder}/{identity}.key",
    )


def browse(site: str, path: str, form: dict[str, str] | None = None) -> str:
    """Plays the ingress controller too. Returns the page after any redirects, and then its URL."""
    address = resources("services")[f"tidemark-{site}/portal"]["spec"]["clusterIP"]
    fields = "".join(f" --data-urlencode '{name}={value}'" for name, value in (form or {}).items())
    # curl sends a secure cookie over HTTP only to localhost.
    return shell(
        f"curl -sS --fail-with-body -L -m 30 -b cookies -c cookies --connect-to ::{address}:8400 {fields} "
        "--write-out '%{url_effective}' "
        f"-H 'X-Forwarded-For: 198.19.0.1' -H 'Origin: https://{NAME}' 'http://localhost{path}'"
    )


class Clients:
    def __init__(self, manual: Manual) -> None:
        self.targets = re.findall(r"dns:\S+", manual.block("dns:///"))
        self.people = deque(Person(number, secrets.token_bytes(20)) for number in range(PEOPLE))
        hashed = imported_hash(PASSWORD)
        rows = [
            f"C1,{p.user_id},user,Some Body,{hashed},{base64.b32encode(p.seed).decode()}" for p in self.people
        ]
        Path("accounts.csv").write_text(
            "\n".join(["participant,id,class,name,password_hash,totp_secret", *rows])
        )
        Path("firms.csv").write_text("participant,name\nC1,Harbour Securities\n")
        approve("account import accounts.csv --participants firms.csv")
        self.connect("cluster", "tidemark")
        # For each token, whether its last acknowledged write was the login or the logout.
        self.is_logged_in: dict[str, bool] = {}
        self.scope = ""
        self.resident = self.people.pop()
        self.log_in_at_portal()

    def log_in_at_portal(self) -> None:
        page = browse("east", f"/login?option={OPTION}")
        for typed in ({"user_id": self.resident.user_id, "password": PASSWORD}, {"code": ""}):
            form = next(one for one in page.split("<form")[1:] if f'name="{[*typed][-1]}"' in one)
            hidden = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', form.split("</form")[0])
            typed = {name: value or self.resident.code() for name, value in typed.items()}
            page = browse("east", page.rpartition("http://localhost")[2], dict(hidden) | typed)

    def connect(self, folder: str, prefix: str) -> None:
        """The back end uses the other centre's balancer, so that each event tries both."""
        front, back = self.targets
        front, back = front.replace("tidemark", prefix), back.replace("tidemark-east", f"{prefix}-west")
        self.front = FrontEnd(channel(front, folder, "front-ends/web-1"))
        self.back = BackEnd(channel(back, folder, "back-ends/ccms-1"))

    def visit(self) -> None:
        """Logs the next person in, and every other one out again."""
        person = self.people.popleft()
        begun = self.front.begin_login(person.user_id, OPTION, PASSWORD, person.address)
        login = self.front.verify_factor(begun.login_id, person.code(), person.address)
        self.scope, stays = login.scopes[0], person.number % 2 == 0
        if not stays:
            self.front.logout(login.access_token, person.address)
        self.is_logged_in[login.access_token] = stays

    def contradicted(self, record: dict[str, bool]) -> int:
        def is_active(token: str) -> bool:
            return self.back.check_token(token, self.scope).active

        return sum(is_active(token) != expected for token, expected in record.items())

    def verify(self) -> None:
        wrong = self.contradicted(self.is_logged_in)
        require(wrong == 0, f"every login and logout is kept; {wrong} are not")
        planted = {token: not expected for token, expected in list(self.is_logged_in.items())[-3:]}
        require(self.contradicted(planted) == 3, "the check finds planted losses")
        for site in ("east", "west"):
            require(self.resident.user_id in browse(site, "/account"), f"the browser is logged in at {site}")

    @contextmanager
    def working(self, event: str) -> Iterator[None]:
        """Logs people in throughout the block, and then checks the whole record."""
        stop, times = threading.Event(), [time.monotonic()]
        failures: list[str] = []

        def work() -> None:
            while not stop.wait(0.5):
                try:
                    self.visit()
                    times.append(time.monotonic())
                    latest = dict(list(self.is_logged_in.items())[-4:])
                    require(not self.contradicted(latest), "the latest logins and logouts hold")
                except grpc.RpcError as error:
                    failures.append(reason(error) or error.code().name)

        with ThreadPoolExecutor() as pool:
            worker = pool.submit(work)
            try:
                yield
                count = len(times)
                until("people log in afterwards", lambda: len(times) >= count + 3 or worker.done())
            finally:
                stop.set()
            worker.result()
        self.verify()
        # That one asks the person to start again: the response with their token was lost.
        if set(failures) - {"ALREADY_DONE"}:
            raise TrialError(f"{event}: logins failed with {failures}")
        gap = max(later - earlier for earlier, later in zip(times, times[1:], strict=False))
        print(f"ok: {event}: {len(times) - 1} logins, {len(failures)} to repeat, longest gap {gap:.1f} s")
