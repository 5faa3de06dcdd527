"""Logs a person in with a password and a one-time password, then logs them out."""

import argparse
import asyncio
import getpass
import logging
import sys
from pathlib import Path

import grpc
from pool import CallError, Node, Pool, new_request_id
from tidemark.auth.v1 import auth_service_pb2 as auth


async def log_in_and_out(pool: Pool, user_id: str, option: str, client_address: str) -> None:
    # Read the input before making the id: the cluster rejects ids older than ten minutes.
    password = read_secret("Password:")
    begin = auth.BeginLoginRequest(
        request_id=new_request_id(),
        user_id=user_id,
        option=option,
        password=password,
        client_address=client_address,
    )
    # This succeeds for a wrong password too. Only VerifyFactor gives the result.
    pending = await pool.call(lambda stub: stub.BeginLogin, begin)

    code = read_secret("One-time password:")
    verify = auth.VerifyFactorRequest(
        request_id=new_request_id(),
        login_id=pending.login_id,
        code=code,
        client_address=client_address,
    )
    login = await pool.call(lambda stub: stub.VerifyFactor, verify, at_most_once=True)
    print(f"logged in as {login.account}")
    for text in (login.function_status, login.notice):
        if text:
            print(text)

    logout = auth.LogoutRequest(request_id=new_request_id(), client_address=client_address)
    await pool.call(lambda stub: stub.Logout, logout, token=login.access_token)
    print("logged out")


def read_secret(prompt: str) -> str:
    """Blocks the event loop, which has nothing else to do in this program."""
    if sys.stdin.isatty():
        return getpass.getpass(f"{prompt} ")
    print(prompt, file=sys.stderr)
    return input()


def parse_node(text: str) -> tuple[str, str]:
    centre, _, address = text.partition("=")
    if not centre or not address:
        raise argparse.ArgumentTypeError("expected CENTRE=HOST:PORT")
    return centre, address


async def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("user_id")
    parser.add_argument("--node", type=parse_node, action="append", required=True, metavar="CENTRE=HOST:PORT")
    for flag in ("--ca", "--cert", "--key"):
        parser.add_argument(flag, type=Path, required=True, metavar="PEM")
    parser.add_argument("--server-name", default="www.ccass.com")
    parser.add_argument("--option", default="ccms-otp-online")
    parser.add_argument("--client-address", default="127.0.0.1")
    args = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(message)s")

    try:
        tls = grpc.ssl_channel_credentials(
            args.ca.read_bytes(), args.key.read_bytes(), args.cert.read_bytes()
        )
    except OSError as error:
        parser.error(str(error))
    # All nodes present the same name, whatever their address.
    options = [("grpc.ssl_target_name_override", args.server_name)]
    pool = Pool([Node(centre, grpc.aio.secure_channel(at, tls, options)) for centre, at in args.node])
    try:
        await log_in_and_out(pool, args.user_id, args.option, args.client_address)
    except CallError as error:
        print(f"error: {error}", file=sys.stderr)
        if error.outcome_unknown:
            print("The request may have been applied. Start again.", file=sys.stderr)
        for key in ("reference", "support"):
            if key in error.metadata:
                print(f"{key}: {error.metadata[key]}", file=sys.stderr)
        return 1
    except EOFError:
        print("error: the input ended", file=sys.stderr)
        return 1
    finally:
        await pool.close()
    return 0


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
