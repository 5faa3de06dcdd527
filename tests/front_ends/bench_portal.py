"""Compares full logins per second through `tidemark portal` with direct gRPC logins.

A direct login is BeginLogin and VerifyFactor on a shared channel. A portal login opens a connection,
gets and posts both forms, and ends when the login cookie is set. Each account logs in once.
"""

import argparse
import asyncio
import html
import os
import re
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from itertools import islice
from urllib.parse import urlencode

import grpc
from cluster import OPTION, PASSWORD, TOTP_STEP_SECONDS, Cluster, Person, running_cluster
from pool import new_request_id
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub

LOGIN_SECONDS_MAX = 30
# A front end may make 100,000 requests in ten minutes, and an account takes five.
ACCOUNTS_MAX = 19_000


class LoginRefused(Exception):
    pass


class Browser:
    """One person's connection and cookies. An HTTP library would take CPU from the servers."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, address: str):
        self.reader, self.writer, self.address = reader, writer, address
        self.cookies: dict[str, str] = {}

    async def submit(self, path: str, **fields: str) -> str:
        """Gets a page, posts its form, and returns the redirect's target."""
        _, page = await self.request("GET", path, "", expect=200)
        token = re.search(r'name="form" value="([^"]+)"', page)
        if not token:
            raise LoginRefused(f"{path} has no form")
        form = urlencode({"form": html.unescape(token[1]), **fields})
        headers, _ = await self.request("POST", path, form, expect=303)
        return headers["location"]

    async def request(
        self, method: str, path: str, body: str, expect: int | None
    ) -> tuple[dict[str, str], str]:
        cookies = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        self.writer.write(
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nCookie: {cookies}\r\n"
            f"X-Forwarded-For: {self.address}\r\nSec-Fetch-Site: same-origin\r\n"
            "Content-Type: application/x-www-form-urlencoded\r\n"
            f"Content-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        status, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        if expect and status.split()[1] != str(expect):
            raise LoginRefused(f"{method} {path} returned {status}")
        headers = {}
        for line in lines:
            name, _, value = line.partition(": ")
            headers[name.lower()] = value
            if name.lower() == "set-cookie":
                cookie, _, content = value.partition(";")[0].partition("=")
                self.cookies[cookie] = content
        return headers, (await self.reader.readexactly(int(headers["content-length"]))).decode()


async def log_in_through_portal(portal: str, person: Person) -> None:
    host, _, port = portal.partition(":")
    browser = Browser(*await asyncio.open_connection(host, port), person.address)
    try:
        flow = await browser.submit(f"/login?option={OPTION}", user_id=person.user_id, password=PASSWORD)
        if not flow.startswith("/continue/"):
            raise LoginRefused(f"the password of {person.user_id} led to {flow}")
        target = await browser.submit(flow, step="login", code=person.app_code())
        if target != "/account" or not browser.cookies.get("__Host-tidemark-ccms"):
            raise LoginRefused(f"the code of {person.user_id} led to {target}")
    finally:
        browser.writer.close()


async def log_in_directly(channel: grpc.aio.Channel, person: Person) -> None:
    stub = AuthServiceStub(channel)
    begin = auth.BeginLoginRequest(
        request_id=new_request_id(),
        user_id=person.user_id,
        option=OPTION,
        password=PASSWORD,
        client_address=person.address,
    )
    try:
        pending = await stub.BeginLogin(begin)
        verify = auth.VerifyFactorRequest(
            request_id=new_request_id(),
            login_id=pending.login_id,
            code=person.app_code(),
            client_address=person.address,
        )
        await stub.VerifyFactor(verify)
    except grpc.aio.AioRpcError as error:
        raise LoginRefused(f"{person.user_id}: {error.details()}") from None


async def measure(
    log_in: Callable[[Person], Awaitable[None]], people: list[Person], clients: int
) -> tuple[float, float]:
    """Returns the logins per second, and this process's CPU milliseconds per login."""
    waiting = iter(people)

    async def client() -> None:
        for person in waiting:
            await asyncio.wait_for(log_in(person), LOGIN_SECONDS_MAX)

    began, cpu = time.monotonic(), time.process_time()
    await asyncio.gather(*(client() for _ in range(clients)))
    return len(people) / (time.monotonic() - began), (time.process_time() - cpu) * 1000 / len(people)


async def compare(cluster: Cluster, portal: str, people: list[Person], args: argparse.Namespace) -> None:
    fresh = iter(people)
    async with cluster.east_channel() as channel:
        ways: dict[str, Callable[[Person], Awaitable[None]]] = {
            "direct": lambda person: log_in_directly(channel, person),
            "portal": lambda person: log_in_through_portal(portal, person),
        }
        for log_in in ways.values():
            await measure(log_in, list(islice(fresh, args.clients)), args.clients)

        print(f"{args.logins} logins each way per round, {args.clients} at a time")
        print("ROUND  DIRECT/S  PORTAL/S  RATIO  GENERATOR CPU MS PER LOGIN (DIRECT, PORTAL)")
        ratios = []
        for number in range(1, args.rounds + 1):
            rate, cpu = {}, {}
            # Alternate the order, so that a drift in the machine's speed favours neither.
            for way in sorted(ways, reverse=number % 2 == 0):
                rate[way], cpu[way] = await measure(ways[way], list(islice(fresh, args.logins)), args.clients)
            ratios.append(rate["portal"] / rate["direct"])
            print(
                f"{number:<5}  {rate['direct']:<8.1f}  {rate['portal']:<8.1f}  {ratios[-1]:<5.2f}  "
                f"{cpu['direct']:.1f}, {cpu['portal']:.1f}"
            )
    print(
        f"portal/direct: median {statistics.median(ratios):.2f}, range {min(ratios):.2f} to "
        f"{max(ratios):.2f}; load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores"
    )


def start_portal(cluster: Cluster) -> str:
    cluster.run("portal", "--config=portal.toml", "--init", str(cluster.profile))
    config = cluster.folder / "portal.toml"
    settings = re.sub(r"(?m)^listen = .*", 'listen = "127.0.0.1:0"', config.read_text())
    config.write_text(f'trusted_proxies = ["127.0.0.1"]\n{settings}')
    return cluster.spawn("portal", r"listening on ([\d.:]+)", "portal", "--config=portal.toml")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench-portal", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7, help="at least 5 (default: 7)")
    parser.add_argument("--logins", type=int, default=400, help="each way, per round (default: 400)")
    parser.add_argument("--clients", type=int, default=16, help="concurrent logins (default: 16)")
    args = parser.parse_args()
    # The first logins warm both ways up.
    accounts = 2 * (args.clients + args.rounds * args.logins)
    if args.rounds < 5 or not 1 <= args.clients <= args.logins or accounts > ACCOUNTS_MAX:
        parser.error(
            f"use at least 5 rounds, 1 to --logins clients, and at most {ACCOUNTS_MAX} logins in all"
        )

    with running_cluster() as cluster:
        portal = start_portal(cluster)
        print(f"setting up 2FA for {accounts} accounts", file=sys.stderr)
        people = cluster.add_people(accounts, account.CHANNEL_AUTHENTICATOR)
        # The set-up spent the current codes.
        time.sleep(-time.time() % TOTP_STEP_SECONDS)
        asyncio.run(compare(cluster, portal, people, args))


if __name__ == "__main__":
    try:
        main()
    except LoginRefused as refusal:
        sys.exit(f"scripts/bench-portal: a login was refused: {refusal}")
