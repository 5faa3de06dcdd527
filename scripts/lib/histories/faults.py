"""Random network faults. A seed chooses the lanes, the order and the times."""

import random
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from year.machines import NODES

from .cluster import Cluster, lanes_between
from .history import READS, History
from .relay import Lane

# How long an isolation waits for the other voters to complete a write.
ELECTION_S_MAX = 2.5
# A link does not fail or return in all directions at one instant. For a node, there are four: whether
# it opened the connection, and whether the lane carries responses.
Direction = tuple[bool, bool]
DIRECTIONS: list[Direction] = [(False, False), (False, True), (True, False), (True, True)]
Action = tuple[float, Callable[[], None]]


def play(actions: list[Action]) -> None:
    """Runs each action at its time, in seconds from now."""
    start = time.monotonic()
    for at, action in sorted(actions, key=lambda one: one[0]):
        time.sleep(max(0.0, start + at - time.monotonic()))
        action()


class Faults:
    def __init__(self, cluster: Cluster, history: History, seed: int) -> None:
        self.history = history
        self.cluster, self.relays = cluster, cluster.relays
        self.dice = random.Random(f"faults {seed}")

    def log(self, text: str, lanes: list[Lane]) -> None:
        self.cluster.journal.debug(f"at {self.history.now()}, {text} {' '.join(map(str, lanes))}")

    def hold(self, lanes: list[Lane]) -> None:
        self.relays.hold(lanes)
        self.log("held", lanes)

    def release(self, lanes: list[Lane]) -> None:
        self.relays.release(lanes)
        self.log("released", lanes)

    def some_order(self) -> list[Direction]:
        return self.dice.sample(DIRECTIONS, len(DIRECTIONS))

    def in_order(
        self,
        action: Callable[[list[Lane]], None],
        order: list[Direction],
        nodes: Sequence[str],
        lanes: list[Lane],
    ) -> None:
        """Holds or releases the lanes between `nodes` and the rest, one direction after another."""
        gap_s = self.dice.uniform(0.1, 0.3)
        turns = {lane: order.index((lane.client in nodes, lane.is_response)) for lane in lanes}
        play([((turns[lane] + self.dice.random() / 3) * gap_s, partial(action, [lane])) for lane in lanes])

    def isolate(self, voters: tuple[str, ...], line: str) -> None:
        """Cuts a voter off, usually the leader, and reconnects it after the others have moved on."""
        dice, other = self.dice, self.dice.choice(voters)
        node = (self.cluster.leader(voters, line) or other) if dice.random() < 0.9 else other
        lanes, order = lanes_between([node], NODES if dice.random() < 0.8 else voters), self.some_order()
        self.in_order(self.hold, order, [node], lanes)

        cut, deadline = self.history.now(), time.monotonic() + ELECTION_S_MAX
        while time.monotonic() < deadline and all(
            one["kind"] in READS for one in self.history.completed_since(cut)
        ):
            time.sleep(0.03)
        time.sleep(dice.uniform(0.2, 0.7))
        # If all directions stall for equally long, they resume in the same order.
        self.in_order(self.release, dice.choice((order, self.some_order())), [node], lanes)

    def stall(self) -> None:
        """Holds a few unrelated lanes, each for a time of its own."""
        actions: list[Action] = []
        for lane in self.dice.sample(lanes_between(NODES, NODES), 12):
            at = self.dice.uniform(0, 0.5)
            actions.append((at, partial(self.hold, [lane])))
            actions.append((at + self.dice.uniform(0.05, 1.2), partial(self.release, [lane])))
        play(actions)

    @contextmanager
    def slow_lanes(self) -> Iterator[None]:
        """Delays none, some or many of the lanes while the block runs."""
        lanes = self.dice.sample(lanes_between(NODES, NODES), self.dice.choice((0, 10, 30)))
        for lane in lanes:
            self.relays.delay([lane], self.dice.uniform(0.002, 0.08))
        self.log("delayed", lanes)
        yield
        self.relays.delay(lanes, 0)

    def disturb(self, voters: tuple[str, ...], line: str = "main") -> None:
        """Runs one round of faults, and leaves the network as it was."""
        with self.slow_lanes():
            if self.dice.random() < 0.25:
                self.stall()
            self.isolate(voters, line)
