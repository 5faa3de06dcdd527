#!/usr/bin/env python3
"""A program for `tidemark drill start --check`, which plays the circular's Saturday.

before   A test user logs in at the primary.
during   They log in at the secondary, and change their password there.
after    They log in at the primary with the old password, because the change was discarded.

The settings are in drill_check.toml, beside this file. The output goes into the evidence, so it
never holds a password, a code or a token.
"""

import base64
import hmac
import json
import os
import secrets
import shlex
import socket
import sys
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

import grpc
from channel import OPTIONS, new_request_id
from login import FrontEnd, reason
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.line.v1 import line_pb2 as line

FOLDER = Path(__file__).resolve().parent
# The runner records this exit code as "not tested".
SKIPPED = 77
STEP_SECONDS = 30
ADDRESS = "127.0.0.1"


@dataclass(frozen=True)
class Settings:
    """A test user with an authenticator app, and a front end of the check's own."""

    user_id: str
    password: str
    totp_key: str
    cert: str
    key: str
    # A shadow drill's branch admits only a front end that is registered with --drill.
    shadow_cert: str = ""
    shadow_key: str = ""
    option: str = "ccms-otp-online"


def unused_code(totp_key: str) -> str:
    """Waits for the app's next code, because an earlier stage may have used the current one."""
    step = int(time.time()) // STEP_SECONDS + 1
    time.sleep(step * STEP_SECONDS - time.time())
    letters = totp_key.replace(" ", "").upper()
    key = base64.b32decode(letters + "=" * (-len(letters) % 8))
    digest = hmac.digest(key, step.to_bytes(8), "sha1")
    number = int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF
    return f"{number % 1_000_000:06}"


def log_in(front_end: FrontEnd, user: Settings) -> auth.VerifyFactorResponse:
    """Tries again while codes are paused after a change of centre. The runner limits the time."""
    while True:
        pending = front_end.begin_login(user.user_id, user.option, user.password, ADDRESS)
        try:
            return front_end.verify_factor(pending.login_id, unused_code(user.totp_key), ADDRESS)
        except grpc.RpcError as error:
            if reason(error) != "CODES_PAUSED":
                raise


def play(front_end: FrontEnd, user: Settings, stage: str, kind: str) -> int:
    login = log_in(front_end, user)
    print(f"{user.user_id} logged in with the usual password")
    # A failover-and-return has no branch, and a shadow branch allows people only to log in and out.
    if stage == "during" and kind in ("planned", "primary-off"):
        # The main line would keep the random password, and lock the test user out.
        if login.carry_forward != line.CARRY_FORWARD_DISCARDED_AT_ROLLOVER:
            print("the login was not served by a branch")
            return 1
        change = auth.ChangePasswordRequest(
            request_id=new_request_id(),
            current_password=user.password,
            new_password=f"Aa1-{secrets.token_urlsafe(15)}",
            reason=account.CHANGE_REASON_ROUTINE,
            client_address=ADDRESS,
        )
        front_end.stub.ChangePassword(change, metadata=(("authorization", f"Bearer {login.access_token}"),))
        print("changed the password on the branch")
    front_end.logout(login.access_token, ADDRESS)
    return 0


def target(nodes: list[str]) -> str:
    """Returns a gRPC target for several nodes. It must list addresses, all of one family."""
    found: dict[str, list[str]] = {}
    for node in nodes:
        host, _, port = node.rpartition(":")
        for family, *_, address in socket.getaddrinfo(host.strip("[]"), port, type=socket.SOCK_STREAM):
            scheme, ip = ("ipv4", address[0]) if family == socket.AF_INET else ("ipv6", f"[{address[0]}]")
            found.setdefault(scheme, []).append(f"{ip}:{port}")
    scheme = min(found)
    return f"{scheme}:{','.join(found[scheme])}"


def connect(user: Settings, is_shadow_branch: bool) -> grpc.Channel:
    cert, key = (user.shadow_cert, user.shadow_key) if is_shadow_branch else (user.cert, user.key)
    # A restore drill's copy trusts only its own certificates.
    cert = os.environ.get("TIDEMARK_DRILL_FRONT_CERT", cert)
    key = os.environ.get("TIDEMARK_DRILL_FRONT_KEY", key)
    ca = Path(os.environ["TIDEMARK_DRILL_CA"]).read_bytes()
    tls = grpc.ssl_channel_credentials(ca, (FOLDER / key).read_bytes(), (FOLDER / cert).read_bytes())
    config = json.loads((FOLDER / "proto/service-config.json").read_text())
    # The check tests one centre. It needs that centre's response, even if another one serves.
    del config["healthCheckConfig"]
    options = [
        ("grpc.ssl_target_name_override", os.environ["TIDEMARK_DRILL_SERVER_NAME"]),
        ("grpc.service_config", json.dumps(config)),
        *OPTIONS,
    ]
    return grpc.secure_channel(target(os.environ["TIDEMARK_DRILL_FRONT"].split()), tls, options)


def main() -> int:
    stage, kind = os.environ["TIDEMARK_DRILL_STAGE"], os.environ["TIDEMARK_DRILL_KIND"]
    user = Settings(**tomllib.loads((FOLDER / "drill_check.toml").read_text()))
    is_shadow_branch = (stage, kind) == ("during", "shadow")
    if is_shadow_branch and not user.shadow_cert:
        print("drill_check.toml has no shadow_cert")
        return SKIPPED
    channel = connect(user, is_shadow_branch)
    try:
        return play(FrontEnd(channel), user, stage, kind)
    except grpc.RpcError as error:
        if reason(error) == "SESSION_CLOSED" and stage != "during":
            print("no session is open at the primary")
            if stage == "after":
                names = sorted(name for name in os.environ if name.startswith("TIDEMARK_DRILL_"))
                settings = " ".join(shlex.quote(f"{name}={os.environ[name]}") for name in names)
                print(f"once one is, run: env {settings} {shlex.quote(sys.argv[0])}")
            return SKIPPED
        print(f"error: {reason(error) or error.code().name}: {error.details()}")
        return 1
    finally:
        channel.close()


if __name__ == "__main__":
    sys.exit(main())
