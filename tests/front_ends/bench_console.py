"""Compares the time of console pages for a large firm with that for a small one.

Each firm has its own cluster and portal. 15 % of its users have no e-mail address. The others are
reminded first, so that the audit trail grows with the firm too. An account changes before each round.
"""

import argparse
import asyncio
import os
import statistics
import sys
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass

from bench_portal import Browser, LoginRefused, log_in_directly, start_portal
from cluster import PASSWORD, TOTP_STEP_SECONDS, Cluster, Person, running_cluster
from tidemark.account.v1 import account_pb2 as account

RATIO_MAX = 2
VIEWS_PER_ROUND = 5
MAIL_SECONDS_MAX = 600
SURNAMES = ["Chan", "Wong", "Lee", "Cheung", "Lau", "O\u2019Brien", "Müller", "Ng", "Ho", "陳", "Tam"]
GIVEN_NAMES = ["Ka Man", "Zoë", "Wing Yan", "José", "大文", "Chi Keung", "Mei Ling"]

# A page's name, its URL, and a text that shows that it has its content.
PAGES = [
    ("users", "/dms/users", "Showing 1 to 50"),
    ("users, last page", "/dms/users?page={last}", 'rel="prev"'),
    ("users by name", "/dms/users?sort=name&page=20", "Showing 951"),
    ("users by last login", "/dms/users?sort=-login", "Showing 1 to 50"),
    ("users without an address", "/dms/users?stage=no-email", "Showing 1 to 50"),
    ("search for one user", "/dms/users?q=u001234", "Showing 1 to 1 of 1"),
    ("search for a surname", "/dms/users?q=o%27brien", "Showing 1 to 50"),
    ("search that all match", "/dms/users?q=c1u", "Showing 1 to 50"),
    ("one user", "/dms/users/C1U001234", "C1U001234"),
    ("requests", "/dms/requests", "<h1"),
    ("readiness", "/dms/readiness", "stage=no-email"),
    ("audit", "/dms/audit", 'rel="next"'),
    ("audit of one user", "/dms/audit?user=C1U001234", "a reminder"),
]


def has_address(number: int) -> bool:
    return number % 20 >= 3


def user_row(number: int) -> str:
    name = f"{SURNAMES[number % len(SURNAMES)]} {GIVEN_NAMES[number % len(GIVEN_NAMES)]}"
    email = f"member{number}@harbour.example" if has_address(number) else ""
    return f"C1,C1U{number:06},user,{name},{email},,\n"


@dataclass
class Firm:
    users: int
    cluster: Cluster
    portal: str
    admin: Person
    cookies: dict[str, str]

    async def connect(self) -> Browser:
        host, _, port = self.portal.partition(":")
        browser = Browser(*await asyncio.open_connection(host, port), self.admin.address)
        browser.cookies = self.cookies
        return browser

    async def log_in_and_remind(self) -> None:
        browser = await self.connect()
        login = "/dms/login?option=dms-otp-security"
        flow = await browser.submit(login, user_id=self.admin.user_id, password=PASSWORD)
        await browser.submit(flow, step="login", code=self.admin.app_code())
        first = await self.view(browser, *PAGES[0][1:])
        began = time.monotonic()
        await browser.submit("/dms/readiness")
        took = time.monotonic() - began
        due = sum(map(has_address, range(self.users)))
        await self.view(browser, "/dms/readiness", f"on their way to {due:,} people")
        print(f"{self.users} users: first view {first:.0f} ms; {due} reminders queued in {took:.1f} s")
        browser.writer.close()

        deadline = time.monotonic() + MAIL_SECONDS_MAX
        while sum(1 for _ in self.cluster.folder.glob("cluster/nodes/*/data/outbox/*.eml")) < due:
            if time.monotonic() > deadline:
                raise TimeoutError(f"the reminders were not mailed in {MAIL_SECONDS_MAX} s")
            await asyncio.sleep(2)

    async def change_an_account(self, number: int) -> None:
        """A failed login counts against the account, so the node has to update its lists."""
        async with self.cluster.east_channel() as channel:
            with suppress(LoginRefused):
                await log_in_directly(channel, Person(f"C1U{number:06}", f"198.18.1.{number % 250 + 1}"))

    async def view(self, browser: Browser, url: str, expected: str) -> float:
        """Loads a page, and returns the milliseconds that it took."""
        url = url.format(last=self.users // 50)
        began = time.perf_counter()
        _, page = await browser.request("GET", url, "", expect=200)
        took = (time.perf_counter() - began) * 1000
        if expected not in page:
            raise RuntimeError(f"{url} lacks {expected!r} with {self.users} users")
        return took


async def compare(firms: list[Firm], rounds: int) -> float:
    """Prints each page's median times, and returns the highest ratio."""
    for firm in firms:
        await firm.log_in_and_remind()
    browsers = [await firm.connect() for firm in firms]
    times: dict[tuple[str, int], list[float]] = {}
    # Round 0 warms up.
    for number in range(rounds + 1):
        for firm in firms:
            await firm.change_an_account(number)
        for name, url, expected in PAGES * VIEWS_PER_ROUND:
            # Alternate the order, so that a drift in the machine's speed favours neither.
            for side in (0, 1) if number % 2 else (1, 0):
                took = await firms[side].view(browsers[side], url, expected)
                if number > 0:
                    times.setdefault((name, side), []).append(took)

    print(f"median milliseconds of {rounds * VIEWS_PER_ROUND} views")
    print(f"{'PAGE':<26}{firms[0].users:>8}{firms[1].users:>8}   RATIO")
    ratios = []
    for name, _, _ in PAGES:
        small, large = (statistics.median(times[name, side]) for side in (0, 1))
        ratios.append(large / small)
        print(f"{name:<26}{small:>8.1f}{large:>8.1f}{ratios[-1]:>8.2f}")
    print(f"highest ratio {max(ratios):.2f}; load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    return max(ratios)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench-portal console", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7, help="at least 5 (default: 7)")
    parser.add_argument("--users", type=int, default=20_000, help="of the large firm (default: 20000)")
    args = parser.parse_args()
    if args.rounds < 5 or not 2_000 <= args.users <= 50_000:
        parser.error("use at least 5 rounds, and 2000 to 50000 users")

    with ExitStack() as stack:
        firms = []
        for users, port_offset in ((2_000, 0), (args.users, 20)):
            print(f"importing {users} users", file=sys.stderr)
            cluster = stack.enter_context(running_cluster(port_offset))
            admin = Person("C1A1", "198.18.0.1", portal=account.PORTAL_DMS)
            cluster.add_firm([admin], account.CHANNEL_AUTHENTICATOR, map(user_row, range(users)))
            firms.append(Firm(users, cluster, start_portal(cluster), admin, {}))
        # The set-up spent the current codes.
        time.sleep(-time.time() % TOTP_STEP_SECONDS)
        highest = asyncio.run(compare(firms, args.rounds))
    if highest > RATIO_MAX:
        sys.exit(f"scripts/bench-portal: a page takes over {RATIO_MAX} times as long for the large firm")


if __name__ == "__main__":
    main()
