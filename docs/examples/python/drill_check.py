#!/usr/bin/env python3
"""A program for `tidemark drill start --check`, which plays the circular's Saturday.

before   A test user logs in at the primary.
during   They log in at the secondary, and change their password there.
after    They log in at the primary with the old password, because the change was discarded.

The settings are in drill_check.toml, beside this file. The output goes into the evidence, so it
never holds a password, a code or a token.
"""

import asyncio
import base64
import hmac
import os
import secrets
import shlex
import sys
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

import grpc
from pool import CallError, Node, Pool, new_request_id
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


async def unused_code(totp_key: str) -> str:
    """Waits for the app's next code, because an earlier stage may have used the current one."""
    step = int(time.time()) // STEP_SECONDS + 1
    await asyncio.sleep(step * STEP_SECONDS - time.time())
    letters = totp_key.replace(" ", "").upper()
    key = base64.b32decode(letters + "=" * (-len(letters) % 8))
    digest = hmac.digest(key, step.to_bytes(8), "sha1")
    number = int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF
    return f"{number % 1_000_000:06}"


async def log_in(pool: Pool, user: Settings) -> auth.VerifyFactorResponse:
    """Tries again while codes are paused after a change of centre. The runner limits the time."""
    while True:
        begin = auth.BeginLoginRequest(
            request_id=new_request_id(),
            user_id=user.user_id,
            option=user.option,
            password=user.password,
            client_address=ADDRESS,
        )
        pending = await pool.call(lambda stub: stub.BeginLogin, begin)
        code = await unused_code(user.totp_key)
        verify = auth.VerifyFactorRequest(
            request_id=new_request_id(), login_id=pending.login_id, code=code, client_address=ADDRESS
        )
        try:
            return await pool.call(lambda stub: stub.VerifyFactor, verify, at_most_once=True)
        except CallError as error:
            if error.reason != "CODES_PAUSED":
                raise


async def play(pool: Pool, user: Settings, stage: str, kind: str) -> int:
    login = await log_in(pool, user)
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
        await pool.call(lambda stub: stub.ChangePassword, change, token=login.access_token)
        print("changed the password on the branch")
    logout = auth.LogoutRequest(request_id=new_request_id(), client_address=ADDRESS)
    await pool.call(lambda stub: stub.Logout, logout, token=login.access_token)
    return 0


def connect(user: Settings, is_shadow_branch: bool) -> Pool:
    cert, key = (user.shadow_cert, user.shadow_key) if is_shadow_branch else (user.cert, user.key)
    ca = Path(os.environ["TIDEMARK_DRILL_CA"]).read_bytes()
    tls = grpc.ssl_channel_credentials(ca, (FOLDER / key).read_bytes(), (FOLDER / cert).read_bytes())
    options = [("grpc.ssl_target_name_override", os.environ["TIDEMARK_DRILL_SERVER_NAME"])]
    centre, addresses = os.environ["TIDEMARK_DRILL_CENTRE"], os.environ["TIDEMARK_DRILL_FRONT"].split()
    return Pool([Node(centre, grpc.aio.secure_channel(at, tls, options)) for at in addresses])


async def main() -> int:
    stage, kind = os.environ["TIDEMARK_DRILL_STAGE"], os.environ["TIDEMARK_DRILL_KIND"]
    user = Settings(**tomllib.loads((FOLDER / "drill_check.toml").read_text()))
    is_shadow_branch = (stage, kind) == ("during", "shadow")
    if is_shadow_branch and not user.shadow_cert:
        print("drill_check.toml has no shadow_cert")
        return SKIPPED
    pool = connect(user, is_shadow_branch)
    try:
        return await play(pool, user, stage, kind)
    except CallError as error:
        if error.reason == "SESSION_CLOSED" and stage != "during":
            print("no session is open at the primary")
            if stage == "after":
                names = sorted(name for name in os.environ if name.startswith("TIDEMARK_DRILL_"))
                settings = " ".join(shlex.quote(f"{name}={os.environ[name]}") for name in names)
                print(f"once one is, run: env {settings} {shlex.quote(sys.argv[0])}")
            return SKIPPED
        print(f"error: {error.reason or error.code.name}: {error}")
        return 1
    finally:
        await pool.close()


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
