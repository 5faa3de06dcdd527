"""Tests that only a warm Keycloak gives a ratio. Scripted samples and a fake clock replace the servers."""

import asyncio
import io
import os
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import AsyncMock, Mock, patch

from . import compare
from .keycloak import Keycloak
from .load import Load, Sample
from .machines import MINUTE_SECONDS, RateLimit
from .processes import BenchError, Servers
from .warmth import measured_problem, warm_up_problem


def sample(rate: float = 100, jit_share: float = 0.01, jit_busy: float = 0.05) -> Sample:
    return Sample(rate, jit_share, jit_busy, operations=compare.PRIMING_LOGINS)


def rates(*values: float) -> list[Sample]:
    return [sample(value) for value in values]


class WarmthTest(unittest.TestCase):
    def test_noisy_plateau_is_warm(self) -> None:
        self.assertIsNone(warm_up_problem(rates(20, 60, 100, 96, 103, 99, 120, 101)))
        self.assertIsNone(measured_problem(rates(99, 120, 101), rates(95, 104, 130, 98, 105)))

    def test_too_few_rounds_are_not_warm(self) -> None:
        for count in (0, 5):
            self.assertIn(f"only {count} of", str(warm_up_problem([sample()] * count)))

    def test_working_compiler_is_not_warm(self) -> None:
        self.assertIn("took 6.0%", str(warm_up_problem([sample(jit_share=0.06)] * 6)))

    def test_starved_compiler_is_not_warm(self) -> None:
        starved = [sample(jit_share=0.03, jit_busy=0.98)] * 6
        self.assertIn("waited for a core", str(warm_up_problem(starved)))
        self.assertIn("waited for a core", str(measured_problem([sample()] * 6, starved)))

    def test_slow_rise_is_no_plateau(self) -> None:
        self.assertIn("still rose", str(warm_up_problem(rates(*(100 * 1.005**n for n in range(40))))))

    def test_rise_during_the_measured_rounds_is_not_warm(self) -> None:
        self.assertIn("still rose", str(measured_problem([sample()] * 6, rates(100, 104, 109, 114, 120))))


class CompilerTimeTest(unittest.TestCase):
    def test_time_of_a_compiler_thread_is_read(self) -> None:
        program = "open('/proc/self/comm', 'w').write('C2 CompilerThre'); import time; time.sleep(60)"
        with tempfile.TemporaryDirectory() as folder:
            servers = Servers(Path(folder))
            self.addCleanup(servers.shut_down)
            servers.start("jvm", sys.executable, "-c", program)
            deadline = time.monotonic() + 30
            while not servers.jit_seconds()[0]:
                self.assertLess(time.monotonic(), deadline)
                time.sleep(0.01)
            self.assertLess(servers.jit_seconds()[0], 30)

    def test_invisible_compiler_fails_the_run(self) -> None:
        with tempfile.TemporaryDirectory() as folder, self.assertRaisesRegex(BenchError, "warmth is unknown"):
            Keycloak(Path(folder, "keycloak"), 0, 1).verify_compiler_is_visible()


class RateLimitTest(unittest.TestCase):
    def test_round_waits_until_enough_earlier_ones_are_a_minute_old(self) -> None:
        limit = RateLimit(100)
        limit.rounds += [(1000, 50), (1010, 30)]
        times = [limit.free_at(count) for count in (20, 21, 70, 71)]
        self.assertEqual(times, [0, 1000 + MINUTE_SECONDS, 1000 + MINUTE_SECONDS, 1010 + MINUTE_SECONDS])


class RunTest(unittest.TestCase):
    def setUp(self) -> None:
        self.out = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.out / "identity-logins.rounds").write_text("an earlier run's result\n")
        self.stdout = io.StringIO()

    def run_plan(
        self, plan: compare.Plan, keycloak_sample: Callable[[int], Sample], scenario: str = "people"
    ) -> None:
        """`keycloak_sample` gets the number of rounds that tidemark has run, which is 0 in the warm-up."""
        now, tidemark_rounds = 0, 0
        tidemark, keycloak = (
            AsyncMock(
                start=AsyncMock(return_value=1.0),
                servers=Mock(wait_until=AsyncMock(), memory_mib=lambda: 1.0),
                verify_compiler_is_visible=Mock(),
            )
            for _ in range(2)
        )

        async def measure(load: Load, workload: str, seconds: int, clients: int = 0) -> Sample:
            nonlocal now, tidemark_rounds
            now += seconds
            if load.provider is not tidemark:
                return keycloak_sample(tidemark_rounds)
            tidemark_rounds += 1
            return sample(400)

        fakes = patch.multiple(
            compare,
            Tidemark=Mock(return_value=tidemark),
            Keycloak=Mock(return_value=keycloak),
            Load=lambda provider: AsyncMock(provider=provider),
            TidemarkForMachines=Mock(return_value=tidemark),
            KeycloakForMachines=Mock(return_value=keycloak),
            MachineLoad=lambda provider, *_: AsyncMock(provider=provider),
            new_machines=lambda _: [],
            measure=measure,
            time=Mock(monotonic=lambda: now),
            asyncio=AsyncMock(),
        )
        with fakes, redirect_stdout(self.stdout):
            asyncio.run(compare.SCENARIOS[scenario](Path("tidemark"), self.out, 0, plan))

    def assert_no_result(self) -> None:
        self.assertNotRegex(self.stdout.getvalue(), r"\d|\bmet\b|missed")
        self.assertEqual(os.listdir(self.out), [])

    def test_warm_run_gives_ratios(self) -> None:
        self.run_plan(compare.Plan(5, 6, 600), lambda _: sample())
        self.assertRegex(self.stdout.getvalue(), r"Full logins.* 4\.00 .* met")
        self.assertEqual((self.out / "identity-logins.rounds").read_text(), "400.00 100.00\n" * 5)

    def test_warm_run_of_machines_gives_only_their_ratio(self) -> None:
        self.run_plan(compare.Plan(5, 6, 600), lambda _: sample(), "machines")
        self.assertRegex(self.stdout.getvalue(), r"TARGET\nMachine tokens.* 4\.00 .* met\nThe JIT")
        self.assertEqual((self.out / "identity-machines.rounds").read_text(), "400.00 100.00\n" * 5)
        self.assertTrue((self.out / "identity-logins.rounds").exists())

    def test_cold_run_of_machines_gives_no_result(self) -> None:
        (self.out / "identity-logins.rounds").rename(self.out / "identity-machines.rounds")
        with self.assertRaisesRegex(BenchError, "machines: the JIT compiler"):
            self.run_plan(compare.Plan(5, 6, 600), lambda _: sample(jit_share=0.2), "machines")
        self.assert_no_result()

    def test_cold_warm_up_gives_no_result(self) -> None:
        with self.assertRaisesRegex(BenchError, r"(?s)end of the warm-up.*logins: .*--warm-up above 600"):
            self.run_plan(compare.Plan(5, 6, 600), lambda _: sample(jit_share=0.2))
        self.assert_no_result()

    def test_no_warm_up_gives_no_result(self) -> None:
        with self.assertRaisesRegex(BenchError, "only 0 of"):
            self.run_plan(compare.Plan(5, 6, 0), lambda _: sample())
        self.assert_no_result()

    def test_cold_rounds_give_no_result(self) -> None:
        with self.assertRaisesRegex(BenchError, "during the measured rounds"):
            self.run_plan(compare.Plan(5, 6, 120), lambda rounds: sample(jit_share=0.2 if rounds else 0))
        self.assert_no_result()

    def test_cold_rounds_are_repeated_while_time_remains(self) -> None:
        self.run_plan(compare.Plan(5, 6, 900), lambda rounds: sample(200 if rounds > 6 else 100))
        self.assertEqual((self.out / "identity-logins.rounds").read_text(), "400.00 200.00\n" * 5)

    def test_quick_run_succeeds_without_a_result(self) -> None:
        self.run_plan(compare.Plan(1, 1, 0, is_quick=True), lambda _: sample())
        self.assertIn("no ratio", self.stdout.getvalue())
        self.assert_no_result()
