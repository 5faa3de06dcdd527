"""Sets both providers up, warms them up, alternates their rounds and reports the results."""

import asyncio
import os
import shutil
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from .keycloak import Keycloak
from .load import CLIENTS, Load, Operation, Sample
from .machines import (
    PER_MACHINE_MAX,
    KeycloakForMachines,
    MachineLoad,
    RateLimit,
    TidemarkForMachines,
    get_machine_token,
    new_machines,
)
from .processes import BenchError
from .provider import Provider
from .tidemark import Tidemark
from .warmth import measured_problem, warm_up_problem

WORKLOADS: dict[str, Operation] = {
    "logins": Load.log_in,
    "flows": Load.authorize_again,
    "tokens": Load.introspect,
    "machines": get_machine_token,
}
# Logins come first, because the other two use them.
PEOPLE_WORKLOADS = ("logins", "flows", "tokens")
MACHINE_WORKLOADS = ("machines",)
PEOPLE_RESULTS = (*PEOPLE_WORKLOADS, "memory-idle", "memory-loaded", "start")
TARGETS = {"logins": 1.2, "flows": 3.0, "tokens": 5.0, "machines": 3.0}
TITLES = {
    "logins": "Full logins per CPU second",
    "flows": "Code flows per CPU second",
    "tokens": "Introspections per CPU second",
    "machines": "Machine tokens per CPU second",
    "memory-idle": "Memory when idle, MiB",
    "memory-loaded": "Memory after load, MiB",
    "start": "Start, seconds",
}
# A round of logins ends early if everybody's code is used. This is about one core's rate.
PEOPLE_PER_CORE_SECOND = 40
PEOPLE_MAX = 1_000
RELEASE_PEOPLE = 200
# tidemark gives these firms' machines about 36,000 tokens a minute. A round waits until it fits.
FIRMS, QUICK_FIRMS = 30, 3
WARM_UP_ROUND_SECONDS = 5
# HotSpot optimises a method after about 5,000 calls, and later while its compiler has a backlog.
PRIMING_LOGINS = 10_000
# Few clients, so that the compiler gets most of a core.
PRIMING_CLIENTS = 2

# For each measurement, tidemark's values and Keycloak's.
Results = dict[str, list[list[float]]]
# Keycloak's rounds of each workload.
Samples = dict[str, list[Sample]]


@dataclass
class Plan:
    rounds: int
    seconds: int
    warm_up_seconds_max: int
    # Only checks that everything works, and reports no result.
    is_quick: bool = False


class NotWarmError(BenchError):
    def __init__(self, when: str, problems: dict[str, str], plan: Plan) -> None:
        reasons = "".join(f"  {name}: {problem}\n" for name, problem in problems.items())
        super().__init__(
            f"no ratio, because Keycloak was not warm {when}:\n{reasons}"
            f"Stop other work on this machine, or run again with --warm-up above {plan.warm_up_seconds_max}."
        )


def progress(text: str) -> None:
    print(f"  {text}", file=sys.stderr)


async def measure(load: Load, workload: str, seconds: int, clients: int = CLIENTS) -> Sample:
    try:
        return await load.measure(WORKLOADS[workload], seconds, clients)
    except (BenchError, KeyError, ValueError) as error:
        problem = error if isinstance(error, BenchError) else f"malformed response ({error})"
        provider = load.provider
        raise BenchError(f"{provider.name}, {workload}: {problem}; see {provider.folder}") from None


async def prime(keycloak: Keycloak, deadline: float) -> None:
    """Gets the code of a login compiled. With real hashes, that many logins would take too long."""
    load = Load(await keycloak.add_priming_realm())
    await load.discover()
    count = 0
    while count == 0 or (count < PRIMING_LOGINS and time.monotonic() < deadline):
        seconds = WARM_UP_ROUND_SECONDS if count else 1
        sample = await measure(load, "logins", seconds, PRIMING_CLIENTS)
        count += sample.operations
        progress(f"priming Keycloak: {count} of {PRIMING_LOGINS} logins, {describe(sample)}")


def describe(sample: Sample) -> str:
    return f"{sample.rate:.1f} (JIT {sample.jit_share:.0%}, busy {sample.jit_busy:.0%})"


async def warm_up(load: Load, samples: Samples, deadline: float) -> dict[str, str]:
    """Adds rounds until every workload is warm. Returns the problems that remain at the deadline."""
    while True:
        cold = {name: problem for name in samples if (problem := warm_up_problem(samples[name]))}
        if not cold or time.monotonic() >= deadline:
            return cold
        for name in samples:
            samples[name].append(await measure(load, name, WARM_UP_ROUND_SECONDS if name in cold else 2))
        latest = (f"{name} {describe(rounds[-1])}" for name, rounds in samples.items())
        progress(f"warming Keycloak up: {', '.join(latest)}")


async def alternate(loads: list[Load], workloads: Sequence[str], plan: Plan) -> tuple[Results, Samples]:
    """Runs the measured rounds."""
    results: Results = defaultdict(lambda: [[], []])
    samples: Samples = defaultdict(list)
    for name in workloads:
        await measure(loads[0], name, 1)
    for number in range(1, plan.rounds + 1):
        for name in workloads:
            # The order changes, so that neither side always inherits the other's clean-up.
            for side in (0, 1) if number % 2 else (1, 0):
                sample = await measure(loads[side], name, plan.seconds)
                results[name][side].append(sample.rate)
                if side == 1:
                    samples[name].append(sample)
                if number == plan.rounds:
                    results["memory-loaded"][side].append(loads[side].provider.servers.memory_mib())
            # tidemark's rate is left out, because these rounds may yet prove to be cold.
            progress(f"round {number}, {name}: Keycloak {describe(samples[name][-1])}")
    results["memory-loaded"] = [[max(values)] for values in results["memory-loaded"]]
    return results, samples


async def measure_warm(
    loads: list[Load], workloads: Sequence[str], plan: Plan, deadline: float
) -> tuple[Results, Samples]:
    """Returns the first series of rounds before and during which Keycloak is warm."""
    earlier: Samples = {name: [] for name in workloads}
    while True:
        if cold := await warm_up(loads[1], earlier, deadline):
            raise NotWarmError("at the end of the warm-up", cold, plan)
        results, samples = await alternate(loads, workloads, plan)
        cold = {name: why for name in samples if (why := measured_problem(earlier[name], samples[name]))}
        if not cold:
            return results, samples
        if time.monotonic() >= deadline:
            raise NotWarmError("during the measured rounds", cold, plan)
        for name, problem in cold.items():
            progress(f"these rounds only count as warm-up, because in {name} {problem}")
        for name in earlier:
            earlier[name] += samples[name]


def report(out: Path, names: Sequence[str], results: Results, samples: Samples) -> None:
    print(f"{'MEDIANS':<30} {'TIDEMARK':>9} {'KEYCLOAK':>9} {'RATIO':>7} {'RANGE':>16}  TARGET")
    for name in names:
        title, (ours, theirs) = TITLES[name], results[name]
        pairs = list(zip(ours, theirs, strict=True))
        (out / f"identity-{name}.rounds").write_text("".join(f"{a:.2f} {b:.2f}\n" for a, b in pairs))
        ratios = [a / b for a, b in pairs]
        ratio, spread, verdict = median(ratios), f"{min(ratios):.2f} to {max(ratios):.2f}", ""
        if name in TARGETS:
            verdict = f">= {TARGETS[name]} {'met' if ratio >= TARGETS[name] else 'missed'}"
        print(
            f"{title:<30} {median(ours):>9.2f} {median(theirs):>9.2f} {ratio:>7.2f} {spread:>16}  {verdict}"
        )
    shares = (f"{name} {median(one.jit_share for one in rounds):.0%}" for name, rounds in samples.items())
    print(f"The JIT compiler's share of Keycloak's CPU time: {', '.join(shares)}")


def remove_earlier_run(out: Path, work: Path, names: Sequence[str]) -> None:
    shutil.rmtree(work, ignore_errors=True)
    for name in names:
        (out / f"identity-{name}.rounds").unlink(missing_ok=True)


async def compare_people(binary: Path, out: Path, port: int, plan: Plan) -> None:
    work = out / "identity-servers"
    remove_earlier_run(out, work, PEOPLE_RESULTS)
    cores = len(os.sched_getaffinity(0))
    people = min(2 * CLIENTS + PEOPLE_PER_CORE_SECOND * cores * plan.seconds, PEOPLE_MAX)
    keycloak = Keycloak(work / "keycloak", port + 8, people)
    providers: list[Provider] = [Tidemark(work / "tidemark", port, people, binary), keycloak]
    results: Results = defaultdict(lambda: [[], []])
    loads = []
    with ExitStack() as stack:
        for side, provider in enumerate(providers):
            stack.callback(provider.servers.shut_down)
            progress(f"setting {provider.name} up with {people} people")
            await provider.set_up()
            # The first start also creates the database, so the second one is measured.
            provider.servers.shut_down()
            results["start"][side].append(await provider.start())
            loads.append(Load(provider))
            await provider.servers.wait_until(loads[side].discover)
            await asyncio.sleep(plan.seconds)
            results["memory-idle"][side].append(provider.servers.memory_mib())
            await loads[side].verify_refusals()
        keycloak.verify_compiler_is_visible()
        deadline = time.monotonic() + plan.warm_up_seconds_max
        await prime(keycloak, deadline)
        if plan.is_quick:
            await alternate(loads, PEOPLE_WORKLOADS, plan)
            print("Both providers pass every workload. --quick gives no ratio, because Keycloak is not warm.")
            return
        measured, samples = await measure_warm(loads, PEOPLE_WORKLOADS, plan, deadline)
    report(out, PEOPLE_RESULTS, results | measured, samples)


async def compare_machines(binary: Path, out: Path, port: int, plan: Plan) -> None:
    """Uses servers of its own, so that the machines' tokens do not count in the people's memory."""
    work = out / "identity-machine-servers"
    remove_earlier_run(out, work, MACHINE_WORKLOADS)
    machines = new_machines(QUICK_FIRMS if plan.is_quick else FIRMS)
    tidemark = TidemarkForMachines(work / "tidemark", port, machines, binary)
    keycloak = KeycloakForMachines(work / "keycloak", port + 8, machines)
    # The check of refusals takes one token too.
    limit = RateLimit((PER_MACHINE_MAX - 1) * len(machines))
    loads: list[Load] = []
    with ExitStack() as stack:
        for provider in (tidemark, keycloak):
            stack.callback(provider.servers.shut_down)
            progress(f"setting {provider.name} up with {len(machines)} machines")
            await provider.set_up()
            load = MachineLoad(
                provider, machines, provider.client_ids, limit if provider is tidemark else None
            )
            await provider.servers.wait_until(load.discover)
            await load.verify_refusals()
            loads.append(load)
        keycloak.verify_compiler_is_visible()
        if plan.is_quick:
            await alternate(loads, MACHINE_WORKLOADS, plan)
            print(
                "Both providers give machines tokens. --quick gives no ratio, because Keycloak is not warm."
            )
            return
        deadline = time.monotonic() + plan.warm_up_seconds_max
        results, samples = await measure_warm(loads, MACHINE_WORKLOADS, plan, deadline)
    report(out, MACHINE_WORKLOADS, results, samples)


async def compare_releases(binaries: Sequence[Path], out: Path, port: int, plan: Plan) -> None:
    """Writes the CPU microseconds of a code flow and of an introspection, for two builds of tidemark."""
    work = out / "identity-release-servers"
    workloads = ("flows", "tokens")
    remove_earlier_run(out, work, ())
    loads = []
    with ExitStack() as stack:
        for side, binary in enumerate(binaries):
            provider = Tidemark(work / str(side), port + 5 * side, RELEASE_PEOPLE, binary)
            stack.callback(provider.servers.shut_down)
            await provider.set_up()
            loads.append(Load(provider))
            await provider.servers.wait_until(loads[side].discover)
        for load in loads:
            for name in PEOPLE_WORKLOADS:
                await measure(load, name, plan.seconds)
        for name in workloads:
            lines = []
            for _ in range(plan.rounds):
                # Both at once, so that a change in the machine's speed hits both.
                ours, theirs = await asyncio.gather(*(measure(load, name, plan.seconds) for load in loads))
                lines.append(f"{1e6 / ours.rate:.2f} {1e6 / theirs.rate:.2f}\n")
            (out / f"cpu-{name}.rounds").write_text("".join(lines))


SCENARIOS = {"people": compare_people, "machines": compare_machines}
