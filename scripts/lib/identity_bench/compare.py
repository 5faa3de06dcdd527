"""Sets both providers up, warms them up, alternates their rounds and reports the results."""

import asyncio
import os
import shutil
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from .keycloak import Keycloak
from .load import CLIENTS, Load, Operation, Sample
from .processes import BenchError
from .provider import Provider
from .tidemark import Tidemark

# Logins come first, because the other two use them.
WORKLOADS: dict[str, Operation] = {
    "logins": Load.log_in,
    "flows": Load.authorize_again,
    "tokens": Load.introspect,
}
TARGETS = {"logins": 1.2, "flows": 3.0, "tokens": 5.0}
TITLES = {
    "logins": "Full logins per CPU second",
    "flows": "Code flows per CPU second",
    "tokens": "Introspections per CPU second",
    "memory-idle": "Memory when idle, MiB",
    "memory-loaded": "Memory after load, MiB",
    "start": "Start, seconds",
}
# A round of logins ends early if everybody's code is used. This is about one core's rate.
PEOPLE_PER_CORE_SECOND = 40
PEOPLE_MAX = 1_000
WARM_UP_ROUND_SECONDS = 5
# A rate has stopped rising once the median of this many rounds is within 3 % of the one before.
PLATEAU_ROUNDS = 3
PLATEAU_GAIN = 1.03
# Noise can look like a plateau, so the compiler must be nearly idle too.
JIT_SHARE_MAX = 0.05


@dataclass
class Plan:
    rounds: int
    seconds: int
    warm_up_seconds_max: int


def progress(text: str) -> None:
    print(f"  {text}", file=sys.stderr)


async def measure(load: Load, workload: str, seconds: int) -> Sample:
    try:
        return await load.measure(WORKLOADS[workload], seconds)
    except (BenchError, KeyError, ValueError) as error:
        problem = error if isinstance(error, BenchError) else f"malformed response ({error})"
        provider = load.provider
        raise BenchError(f"{provider.name}, {workload}: {problem}; see {provider.folder}") from None


def is_warm(samples: list[Sample]) -> bool:
    if len(samples) < 2 * PLATEAU_ROUNDS:
        return False
    latest, earlier = samples[-PLATEAU_ROUNDS:], samples[-2 * PLATEAU_ROUNDS : -PLATEAU_ROUNDS]
    gain = median(one.rate for one in latest) / median(one.rate for one in earlier)
    return gain <= PLATEAU_GAIN and median(one.jit_share for one in latest) <= JIT_SHARE_MAX


async def warm_up(load: Load, seconds_max: int) -> list[str]:
    """Repeats all workloads until each is warm. Returns those that were not when time ran out."""
    deadline = time.monotonic() + seconds_max
    samples: dict[str, list[Sample]] = {name: [] for name in WORKLOADS}
    while (cold := [name for name in samples if not is_warm(samples[name])]) and time.monotonic() < deadline:
        for name in samples:
            samples[name].append(await measure(load, name, WARM_UP_ROUND_SECONDS if name in cold else 2))
        latest = (f"{name} {s[-1].rate:.1f} (JIT {s[-1].jit_share:.0%})" for name, s in samples.items())
        progress(f"warming {load.provider.name} up: {', '.join(latest)}")
    return cold


def report(out: Path, results: dict[str, list[list[float]]]) -> None:
    print(f"{'MEDIANS':<30} {'TIDEMARK':>9} {'KEYCLOAK':>9} {'RATIO':>7} {'RANGE':>16}  TARGET")
    for name, title in TITLES.items():
        ours, theirs = results[name]
        pairs = list(zip(ours, theirs, strict=True))
        (out / f"identity-{name}.rounds").write_text("".join(f"{a:.2f} {b:.2f}\n" for a, b in pairs))
        ratios = [a / b for a, b in pairs]
        ratio, spread, verdict = median(ratios), f"{min(ratios):.2f} to {max(ratios):.2f}", ""
        if name in TARGETS:
            verdict = f">= {TARGETS[name]} {'met' if ratio >= TARGETS[name] else 'missed'}"
        print(
            f"{title:<30} {median(ours):>9.2f} {median(theirs):>9.2f} {ratio:>7.2f} {spread:>16}  {verdict}"
        )


async def compare(binary: Path, out: Path, port: int, plan: Plan) -> None:
    work = out / "identity-servers"
    shutil.rmtree(work, ignore_errors=True)
    for name in TITLES:
        (out / f"identity-{name}.rounds").unlink(missing_ok=True)
    cores = len(os.sched_getaffinity(0))
    people = min(2 * CLIENTS + PEOPLE_PER_CORE_SECOND * cores * plan.seconds, PEOPLE_MAX)
    providers: list[Provider] = [
        Tidemark(work / "tidemark", port, people, binary),
        Keycloak(work / "keycloak", port + 8, people),
    ]
    # For each measurement, tidemark's values and Keycloak's.
    results: dict[str, list[list[float]]] = defaultdict(lambda: [[], []])
    jit_shares: dict[str, list[float]] = defaultdict(list)
    loads = []
    with ExitStack() as stack:
        for side, provider in enumerate(providers):
            stack.callback(provider.servers.stop)
            progress(f"setting {provider.name} up with {people} people")
            await provider.set_up()
            # The first start also creates the database, so the second one is measured.
            provider.servers.stop()
            results["start"][side].append(await provider.start())
            loads.append(Load(provider))
            await provider.servers.wait_until(loads[side].discover)
            await asyncio.sleep(plan.seconds)
            results["memory-idle"][side].append(provider.servers.memory_mib())
            await loads[side].verify_refusals()
        cold = await warm_up(loads[1], plan.warm_up_seconds_max)
        for name in WORKLOADS:
            await measure(loads[0], name, 1)
        for number in range(1, plan.rounds + 1):
            for name in WORKLOADS:
                # The order changes, so that neither side always inherits the other's clean-up.
                for side in (0, 1) if number % 2 else (1, 0):
                    sample = await measure(loads[side], name, plan.seconds)
                    results[name][side].append(sample.rate)
                    if side == 1:
                        jit_shares[name].append(sample.jit_share)
                    if number == plan.rounds:
                        results["memory-loaded"][side].append(providers[side].servers.memory_mib())
                ours, theirs = (values[-1] for values in results[name])
                progress(f"round {number}, {name} per CPU second: tidemark {ours:.1f}, Keycloak {theirs:.1f}")
    results["memory-loaded"] = [[max(values)] for values in results["memory-loaded"]]
    report(out, results)
    shares = ", ".join(f"{name} {median(values):.0%}" for name, values in jit_shares.items())
    print(f"The JIT compiler's share of Keycloak's CPU time: {shares}")
    if cold:
        print(f"Keycloak was not fully warm for {', '.join(cold)}, which favours tidemark: raise --warm-up")
