"""Decides whether Keycloak is warm. A cold JVM is up to twice as slow, which would flatter tidemark."""

from statistics import median

from .load import Sample

PLATEAU_ROUNDS_MIN = 3
PLATEAU_GAIN_MAX = 0.03
# The measured rounds are few, so this limit leaves more room for noise.
MEASURED_GAIN_MAX = 0.10
JIT_SHARE_MAX = 0.05
# A compiler that competes with many other threads gets a small share, however much work it has.
# It is then running or waiting for a core nearly all the time.
JIT_BUSY_MAX = 0.5


def compiler_problem(samples: list[Sample]) -> str | None:
    if (share := median(one.jit_share for one in samples)) > JIT_SHARE_MAX:
        return f"the JIT compiler took {share:.1%} of the CPU time (limit: {JIT_SHARE_MAX:.0%})"
    if (busy := median(one.jit_busy for one in samples)) > JIT_BUSY_MAX:
        return f"the JIT compiler ran or waited for a core {busy:.0%} of the time (limit: {JIT_BUSY_MAX:.0%})"
    return None


def rate_problem(earlier: list[Sample], later: list[Sample], gain_max: float) -> str | None:
    gain = median(one.rate for one in later) / median(one.rate for one in earlier) - 1
    return f"the rate still rose by {gain:.1%} (limit: {gain_max:.0%})" if gain > gain_max else None


def warm_up_problem(samples: list[Sample]) -> str | None:
    """Returns why a workload is not warm after these rounds of the warm-up, or None if it is."""
    # A JVM gains ever more slowly, and a window of fixed length would take that for a plateau.
    window = max(PLATEAU_ROUNDS_MIN, len(samples) // 4)
    if len(samples) < 2 * window:
        return f"only {len(samples)} of at least {2 * window} warm-up rounds ran"
    earlier, later = samples[-2 * window : -window], samples[-window:]
    return compiler_problem(samples[-PLATEAU_ROUNDS_MIN:]) or rate_problem(earlier, later, PLATEAU_GAIN_MAX)


def measured_problem(warm_up: list[Sample], measured: list[Sample]) -> str | None:
    """Returns why the measured rounds show that the warm-up ended too early, or None if they do not."""
    # The compiler also works unobserved during tidemark's rounds. Only the rate shows that.
    before, second_half = warm_up[-PLATEAU_ROUNDS_MIN:], measured[len(measured) // 2 :]
    return compiler_problem(measured) or rate_problem(before, second_half, MEASURED_GAIN_MAX)
