"""As many people as the node hashes in some seconds log in at the portal, all at the same moment.

Each request has its own connection, as behind a proxy. A person reloads the waiting page when its
Refresh header says so. Meanwhile, somebody who is already logged in keeps opening a page.
"""

import argparse
import asyncio
import html
import json
import os
import re
import resource
import statistics
import sys
import time
from dataclasses import dataclass
from urllib.parse import urlencode

from bench_portal import Browser, LoginRefused, start_portal
from cluster import OPTION, PASSWORD, TOTP_STEP_SECONDS, Person, running_cluster
from tidemark.account.v1 import account_pb2 as account

LOGIN_PAGE = f"/login?option={OPTION}"
# Above the portal's own limit of two minutes.
ROUND_SECONDS_MAX = 180


@dataclass
class Response:
    headers: dict[str, str]
    page: str


class Visitor:
    """One person's browser."""

    def __init__(self, portal: str, person: Person):
        self.portal, self.person = portal, person
        self.cookies: dict[str, str] = {}
        self.has_waited = False

    async def request(self, path: str, form: str = "") -> Response:
        host, _, port = self.portal.partition(":")
        browser = Browser(*await asyncio.open_connection(host, port), self.person.address)
        browser.cookies = self.cookies
        try:
            return Response(*await browser.request("POST" if form else "GET", path, form, expect=None))
        finally:
            browser.writer.close()

    async def fill_in(self, path: str, **fields: str) -> str:
        token = re.search(r'name="form" value="([^"]+)"', (await self.request(path)).page)
        if not token:
            raise LoginRefused(f"{path} has no form")
        return urlencode({"form": html.unescape(token[1]), **fields})

    async def password_form(self) -> str:
        return await self.fill_in(LOGIN_PAGE, user_id=self.person.user_id, password=PASSWORD)

    async def submit(self, path: str, form: str) -> str:
        """Returns where the form leads, after any waiting page."""
        target = (await self.request(path, form)).headers.get("location", "")
        while "turn=" in target:
            self.has_waited = True
            headers = (await self.request(target)).headers
            await asyncio.sleep(int(headers.get("refresh", "0")))
            target = target if "refresh" in headers else headers.get("location", "")
        return target

    async def log_in(self, form: str) -> bool:
        """Returns whether one submission of the password was enough."""
        flow = await self.submit(LOGIN_PAGE, form)
        if not flow.startswith("/continue/"):
            return False
        form = await self.fill_in(flow, step="login", code=self.person.app_code())
        return await self.submit(flow, form) == "/account"


async def browse(bystander: Visitor, times: list[float]) -> None:
    while True:
        began = time.monotonic()
        if "Log out" not in (await bystander.request("/account")).page:
            raise LoginRefused("a person who was logged in lost their page")
        times.append(time.monotonic() - began)
        await asyncio.sleep(0.2)


async def rush(portal: str, people: list[Person]) -> tuple[float, int]:
    """Prints a round's row. Returns its duration, and the number of people who did not get in."""
    bystander, *visitors = (Visitor(portal, person) for person in people)
    if not await bystander.log_in(await bystander.password_form()):
        raise LoginRefused("the first person could not log in")
    forms = [await visitor.password_form() for visitor in visitors]
    page_times: list[float] = []
    browsing = asyncio.create_task(browse(bystander, page_times))
    began = time.monotonic()
    logins = asyncio.gather(*(visitor.log_in(form) for visitor, form in zip(visitors, forms, strict=True)))
    failed = (await asyncio.wait_for(logins, ROUND_SECONDS_MAX)).count(False)
    seconds = time.monotonic() - began
    if browsing.done():
        browsing.result()
    browsing.cancel()
    waited = sum(visitor.has_waited for visitor in visitors)
    print(
        f"{seconds:<7.1f}  {failed:<7}  {waited:<6}  "
        f"{statistics.median(page_times) * 1000:.0f}, {max(page_times) * 1000:.0f}"
    )
    return seconds, failed


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench-portal rush", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 10), help="default: 3")
    parser.add_argument("--seconds", type=int, default=30, choices=range(1, 61), help="default: 30")
    args = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    with running_cluster() as cluster:
        portal = start_portal(cluster)
        report = json.loads(cluster.run("bench", "hashing", "--warm-up=2s", "--for=10s", "--output=json"))
        rate = report["runs"][0]["answered_a_second"]
        count = round(rate * args.seconds)
        print(f"setting up 2FA for {count + 1} accounts", file=sys.stderr)
        people = cluster.add_people(count + 1, account.CHANNEL_AUTHENTICATOR)
        print(f"{count} people at once: {args.seconds} s of hashing at {rate:.1f}/s")
        print("SECONDS  REFUSED  WAITED  A LOGGED-IN PERSON'S PAGE IN MS (MEDIAN, SLOWEST)")
        rounds = []
        for _ in range(args.rounds):
            # The previous round, or the set-up, spent the current codes.
            time.sleep(-time.time() % TOTP_STEP_SECONDS)
            rounds.append(asyncio.run(rush(portal, people)))
    ratios = [seconds / args.seconds for seconds, _ in rounds]
    print(
        f"rush/hashing alone: median {statistics.median(ratios):.2f}, range {min(ratios):.2f} to "
        f"{max(ratios):.2f}; load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores"
    )
    if refused := sum(failed for _, failed in rounds):
        raise LoginRefused(f"{refused} people would have had to type their password again")


if __name__ == "__main__":
    try:
        main()
    except LoginRefused as refusal:
        sys.exit(f"scripts/bench-portal rush: {refusal}")
