"""The cases. Each is a fault, or two that are joined by `+` and caused in that order."""

import itertools
import random

from identity_bench.processes import BenchError

from .faults import FAULTS

PAIR_COUNT = 20
# The losses whose predictions depend on the view from the other side of a cut link.
DIRECTED = (
    "link-cut+east-lost",
    "east-to-west-cut+east-lost",
    "west-to-east-cut+east-lost",
    "east-to-witness-cut+link-cut",
    "witness-lost+west-lost",
)
SAMPLE = ("front-end-retired", "balancer-disabled", "link-cut+east-lost")


def pairs(seed: int) -> list[str]:
    """Half of the pairs end with a loss that `status` predicts."""
    chance = random.Random(seed)
    possible = [
        (first, second)
        for first, second in itertools.permutations(FAULTS, 2)
        if FAULTS[first].part != FAULTS[second].part and f"{first}+{second}" not in DIRECTED
    ]
    predicted = chance.sample([pair for pair in possible if FAULTS[pair[1]].loss], PAIR_COUNT // 2)
    others = chance.sample([pair for pair in possible if not FAULTS[pair[1]].loss], PAIR_COUNT // 2)
    return ["+".join(pair) for pair in predicted + others]


def select(words: list[str], seed: int) -> list[str]:
    groups = {"singles": [*FAULTS, *DIRECTED], "pairs": pairs(seed), "sample": list(SAMPLE)}
    cases = [case for word in words or ("singles", "pairs") for case in groups.get(word, [word])]
    if unknown := {name for case in cases for name in case.split("+")} - FAULTS.keys():
        raise BenchError(f"there is no fault {', '.join(sorted(unknown))}; choose from {', '.join(FAULTS)}")
    return cases
