"""Faults for a cluster with a witness in automatic mode. `scripts/netns` runs this in its hub.

usage: disaster.py FOLDER WITNESS_HOST disaster RUNS [KIND]
       disaster.py FOLDER WITNESS_HOST steady SECONDS

Each run has a new cluster. Its folder is kept if the run fails.
"""

import asyncio
import itertools
import os
import random
import shutil
import statistics
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

from identity_bench.processes import BenchError
from witnessed import FAILURES, PRIMARY, SECONDARY, Clients, Site, until

KINDS = ("kill", "freeze", "cut")
LOGIN, PAGE, OIDC, PORTAL_LOGIN = "login", "portal page", "OpenID Connect call", "login at the portal"
TARGET_S = 10
# A login at the portal has no target: a form that was sent to a silent node waits for up to 10 s.
WITH_TARGET = (LOGIN, PAGE, OIDC)
# How long the old primary is probed once the secondary serves, or once it is thawed.
PROBE_S = 1.5
SHORT_S, LONG_S = (0.1, 2.0), (2.0, 10.0)
# Longer than `degrade_after_ms`.
FIRST_CUT_S = 6

Times = dict[str, float]


async def first(name: str, call: Callable[[int], Awaitable[None]]) -> float:
    """Repeats a call at each node of the secondary, and returns the time of the first success."""
    tasks = [asyncio.create_task(until(name, call, node)) for node in SECONDARY]
    try:
        return await next(asyncio.as_completed(tasks))
    finally:
        for task in tasks:
            task.cancel()


async def lose_primary(site: Site, kind: str) -> None:
    if kind == "freeze":
        await site.script("cluster", "pause", *PRIMARY)
    elif kind == "cut":
        await site.script("netns", "cut", "primary")
    else:
        # A destroyed site closes no connection, so its packets are dropped first.
        await site.script("netns", "cut", "site")
        site.kill(*PRIMARY)


async def disaster(site: Site, kind: str) -> Times:
    """Returns the seconds from the fault to the first success of each kind of client."""
    clients = Clients(site)
    await clients.log_in_residents()
    await site.until_ready()
    async with clients.working(PRIMARY, pause_s=0.1):
        await until("a write and a token check", clients.have_worked)
        # The fault falls anywhere between two heartbeats.
        await asyncio.sleep(random.uniform(0, 0.5))
        await clients.make_last_changes()
        began = time.monotonic()
        await lose_primary(site, kind)
        serving = asyncio.create_task(first("a token check", clients.confirm))

        async def once_serving(call: Callable[[], Awaitable[None]]) -> None:
            await call()
            # A primary that is cut off still serves reads until its lease ends.
            if not serving.done():
                raise BenchError("the secondary does not serve")

        ends = await asyncio.gather(
            first(LOGIN, clients.visit),
            until(PAGE, once_serving, clients.open_page),
            until(OIDC, once_serving, clients.userinfo),
            until(PORTAL_LOGIN, clients.visit_portal),
        )
        served = min(await serving, *ends)
        if kind == "freeze":
            await site.script("cluster", "resume", *PRIMARY)
        await asyncio.sleep(PROBE_S if kind == "freeze" else served + PROBE_S - time.monotonic())
    if not any(at > served for at in clients.refused):
        raise BenchError("no token check at the old primary was refused after the promotion")
    if late := [at for at in clients.confirmed if at > served]:
        raise BenchError(f"the old primary confirmed {len(late)} tokens after the secondary had served")
    await clients.verify_record(SECONDARY[0])
    if (promotions := (await site.audit_kinds(SECONDARY[0]))["Promoted"]) != 1:
        raise BenchError(f"the audit trail has {promotions} promotions, not one")
    await asyncio.gather(*(site.tidemark(node, "audit", "verify") for node in SECONDARY))
    times = {name: end - began for name, end in zip((LOGIN, PAGE, OIDC, PORTAL_LOGIN), ends, strict=True)}
    listed = ", ".join(f"{name} {seconds:.1f} s" for name, seconds in times.items())
    print(f"  {site.folder.name}: {listed}; {clients.summary()}", file=sys.stderr)
    return times


async def flap(site: Site, seconds: int) -> int:
    """Returns the number of cuts. The first is long enough to degrade the line, which then recovers."""
    seed = int(os.environ.get("TIDEMARK_SEED") or random.getrandbits(32))
    print(f"  TIDEMARK_SEED={seed}", file=sys.stderr)
    chance, end, cuts = random.Random(seed), time.monotonic() + seconds, 0

    def period() -> float:
        return chance.uniform(*chance.choice((SHORT_S, SHORT_S, LONG_S)))

    while time.monotonic() < end:
        await site.script("netns", "cut", chance.choice(("both", "both", "east-west", "west-east")))
        await asyncio.sleep(period() if cuts else FIRST_CUT_S)
        await site.script("netns", "heal")
        await (asyncio.sleep(period()) if cuts else site.until_ready())
        cuts += 1
    return cuts


async def steady(site: Site, seconds: int) -> Times:
    clients = Clients(site)
    await clients.log_in_residents()
    await site.until_ready()
    before = await site.audit_kinds(PRIMARY[0])
    async with clients.working(PRIMARY, pause_s=0.5, with_portal=True):
        cuts = await flap(site, seconds)
        await site.until_ready()
        flapped: Counter[str] = await site.audit_kinds(PRIMARY[0]) - before
        for member in (*SECONDARY, "witness", *PRIMARY):
            await site.script("cluster", "restart", member)
            await site.until_ready()
    for node in (*PRIMARY, *SECONDARY):
        if (await site.audit_kinds(node))["Promoted"]:
            raise BenchError(f"node {node} has recorded a promotion")
    degraded, recovered = flapped["ProtectionDegraded"], flapped["ProtectionRecovered"]
    if not (degraded and recovered):
        raise BenchError(f"the line degraded {degraded} times and recovered {recovered} times")
    await clients.make_last_changes()
    await clients.visit(PRIMARY[0])
    await clients.verify_record(PRIMARY[0])
    await site.tidemark(PRIMARY[0], "audit", "verify", "--all-nodes")
    longest = max(later - earlier for earlier, later in itertools.pairwise(sorted(clients.confirmed)))
    print(
        f"PASS: no promotion in {cuts} cuts over {seconds} s and a rolling restart; "
        f"degraded {degraded} times, recovered {recovered} times\n"
        f"{clients.summary()}; longest time without a token check {longest:.1f} s"
    )
    return {}


def run(
    folder: Path, witness_host: str, scenario: Callable[..., Awaitable[Times]], *arguments: object
) -> Times | None:
    """Runs a scenario on a new cluster. Returns None if it failed."""
    site = Site(folder, witness_host)

    async def play() -> Times:
        await site.set_up()
        return await scenario(site, *arguments)

    try:
        times = asyncio.run(play())
    except (*FAILURES, RuntimeError) as error:
        print(f"FAIL: {folder.name}: {error}", flush=True)
        return None
    finally:
        site.stop()
    shutil.rmtree(folder)
    return times


def report(kind: str, runs: list[Times | None]) -> bool:
    held = [times for times in runs if times]
    passed = len(held) == len(runs)
    rows = []
    for name in held[0] if held else ():
        seconds = [times[name] for times in held]
        is_slow = name in WITH_TARGET and statistics.median(seconds) > TARGET_S
        passed &= not is_slow
        row = f"  first {name:<20} median {statistics.median(seconds):4.1f} s, maximum {max(seconds):4.1f} s"
        rows.append(row + (f", above {TARGET_S} s" if is_slow else ""))
    verdict = f"{len(held)} of {len(runs)} runs lost no write, ended no token and have a valid audit trail"
    print(f"{'PASS' if passed else 'FAIL'}: {kind}: {verdict}", *rows, sep="\n", flush=True)
    return passed


def main() -> bool:
    folder, witness_host, command, number = Path(sys.argv[1]), sys.argv[2], sys.argv[3], int(sys.argv[4])
    if command == "steady":
        return run(folder / "steady", witness_host, steady, number) is not None
    passed = True
    for kind in sys.argv[5:] or KINDS:
        runs = [run(folder / f"{kind}-{n + 1}", witness_host, disaster, kind) for n in range(number)]
        passed &= report(kind, runs)
    print(f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    return passed


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
