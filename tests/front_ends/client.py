"""One client of the conformance run: an example that logs people in, checks the token and logs out.

A program from drivers/ opens the example's two channels, and makes one call for each line of its
input. Its arguments are the server name, the service config and the CA, and then the target,
certificate and key of the front end and of the back end. Fields are separated by tabs:

    BeginLogin USER OPTION PASSWORD ADDRESS  ->  OK LOGIN_ID EXPIRY
    VerifyFactor LOGIN_ID CODE ADDRESS       ->  OK TOKEN CARRY_FORWARD
    IntrospectToken TOKEN SCOPE              ->  OK USER, or only OK if the token is not active
    Logout TOKEN ADDRESS                     ->  OK
    any call that fails                      ->  STATUS_NUMBER REASON MESSAGE
"""

import base64
import hashlib
import secrets
import select
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import grpc
from totp import CODE_STEP_SECONDS, one_time_code

OPTION = "ccms-otp-online"
SCOPE = "online-functions"
PASSWORD = "lanterns on the breakwater"
LOGIN_LIFETIME_SECONDS = 300
# The pause before each call, which lets an event fall between two calls of one login.
PAUSE_SECONDS = 0.08
# The service config's timeout, and the start of a driver on a busy machine.
CALL_SECONDS_MAX = 90
STATUS_NAMES = {str(status.value[0]): status.name for status in grpc.StatusCode}


def driver_commands(built: Path) -> dict[str, list[str]]:
    classes = f"{built}/java/target/classes:{(built / 'java/target/classpath').read_text()}"
    return {
        "Go": [f"{built}/go/bin/driver"],
        "Java": ["java", "-XX:TieredStopAtLevel=1", "-cp", classes, "example.Driver"],
        "Python": [sys.executable, f"{built}/python/driver.py"],
        "TypeScript": ["node", f"{built}/typescript/dist/src/driver.js"],
    }


@dataclass
class Person:
    user_id: str
    # Each has a documentation address of their own, so that they share no rate limit.
    address: str
    seed: bytes = field(default_factory=lambda: secrets.token_bytes(20))
    rested_at: float = 0.0

    def code(self, unix_seconds: int) -> str:
        return one_time_code(self.seed, unix_seconds // CODE_STEP_SECONDS)


class People:
    """Imported people, who take turns so that nobody needs a code twice.

    The control for codes would not do: it waits for a running event, and the clients must not.
    """

    def __init__(self, count: int, reserved: int):
        self.all = [Person(f"C1U{n:06}", f"2001:db8:{n:x}::1") for n in range(count + reserved)]
        self._waiting = deque(self.all[:count])
        # For checks that count a person's audit records.
        self.unused = self.all[count:]

    def csv(self) -> str:
        digest = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), b"saltsaltsaltsalt", 1000)
        hashed = f"pbkdf2_sha256$1000$saltsaltsaltsalt${base64.b64encode(digest).decode()}"
        rows = (
            f"C1,{it.user_id},user,Somebody,{it.user_id}@harbour.example,{hashed},{base64.b32encode(it.seed).decode()}\n"
            for it in self.all
        )
        return "participant,id,class,name,email,password_hash,totp_secret\n" + "".join(rows)

    def take(self) -> Person:
        person = self._waiting.popleft()
        time.sleep(max(0, person.rested_at - time.monotonic()))
        return person

    def give_back(self, person: Person) -> None:
        person.rested_at = time.monotonic() + CODE_STEP_SECONDS + 1
        self._waiting.append(person)


@dataclass
class CallFailure(Exception):
    method: str
    status: str
    reason: str
    message: str

    def __str__(self) -> str:
        return f"{self.method} {self.status} {self.reason or '(no reason)'}: {self.message}"


@dataclass
class Login:
    """One person's calls, from BeginLogin to the check after Logout. Times are the machine's."""

    began: float = field(default_factory=time.time)
    ended: float = 0.0
    slowest_call: float = 0.0
    carry_forward: str = ""
    failure: CallFailure | None = None


class Client:
    def __init__(self, language: str, route: str, command: list[str], people: People):
        self.language, self.route, self.people = language, route, people
        self.logins: list[Login] = []
        self._driver = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __str__(self) -> str:
        return f"{self.language} through {self.route}"

    def close(self) -> None:
        self._driver.kill()
        self._driver.wait()

    def keep_logging_in(self, stop: threading.Event) -> None:
        while not stop.is_set():
            self.log_in()

    def log_in(self, before: Callable[[str], None] = lambda _: None, who: Person | None = None) -> Login:
        """Makes and records one login. `before` gets the name of each method before its call."""
        person, login = who or self.people.take(), Login()

        def call(method: str, *args: str) -> list[str]:
            time.sleep(PAUSE_SECONDS)
            before(method)
            sent = time.monotonic()
            status, *fields = self._exchange(method, *args)
            login.slowest_call = max(login.slowest_call, time.monotonic() - sent)
            if status != "OK":
                raise CallFailure(method, STATUS_NAMES.get(status, status), *fields)
            return fields

        try:
            login_id, expiry = call("BeginLogin", person.user_id, OPTION, PASSWORD, person.address)
            # The expiry gives the simulated clock's time.
            code = person.code(int(expiry) - LOGIN_LIFETIME_SECONDS)
            token, login.carry_forward = call("VerifyFactor", login_id, code, person.address)
            if (owner := call("IntrospectToken", token, SCOPE)) != [person.user_id]:
                problem = "another's token" if owner else "inactive token"
                raise CallFailure("IntrospectToken", "OK", problem, f"the token of {person.user_id}")
            call("Logout", token, person.address)
            if call("IntrospectToken", token, SCOPE):
                raise CallFailure("IntrospectToken", "OK", "active token", "it was logged out")
        except CallFailure as failure:
            login.failure = failure
        login.ended = time.time()
        if who is None:
            self.people.give_back(person)
        self.logins.append(login)
        return login

    def _exchange(self, *fields: str) -> list[str]:
        requests, responses = self._driver.stdin, self._driver.stdout
        assert requests and responses
        print(*fields, sep="\t", file=requests, flush=True)
        if not select.select([responses], [], [], CALL_SECONDS_MAX)[0] or not (line := responses.readline()):
            raise RuntimeError(f"the driver of {self} did not respond to {fields[0]}")
        return str(line).removesuffix("\n").split("\t")
