"""What operators do while the clients work. A seed selects the scenario, and its faults."""

import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from itertools import cycle

from identity_bench.processes import BenchError
from year.cli import ALREADY, ANY, DEGRADED, DONE, Result
from year.machines import NODES
from year.timetable import FIRST_DAY
from year.waiting import until

from .calls import Calls
from .clients import Clients
from .cluster import DRILL, DRILL_OPENS, EAST, TIMETABLE, WEST, Cluster, lanes_between
from .faults import Faults

# Calls that the primary opens to the secondary carry the log. Those of a promotion go the other way.
REPLICATION = [lane for lane in lanes_between(EAST, WEST) if lane.client in EAST]
# More entries than a history writes. The command reports the real bound, which the model checks.
ACCEPTED_LOSS = 5000
BETWEEN_CENTRES = lanes_between(EAST, WEST)
# The time before the drill in which the link is cut and the timetable changed. The secondary's
# simulated clock cannot be advanced without the link.
POSTPONEMENT_S = 9


class Run:
    """One cluster with its clients, faults and history."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.calls = cluster, Calls(cluster)
        self.history = self.calls.history
        self.clients, self.faults = Clients(self.calls, seed), Faults(cluster, self.history, seed)

    def insist(self, command: str) -> Result:
        """Repeats a command until it is done, because the faults may make it fail."""
        done = (DONE, DEGRADED, ALREADY)
        return until(f"`{command}`", lambda: self.cluster.cli.run(f"{command} --reason=history", done))

    def disturb(self, voters: tuple[str, ...], rounds: int, line: str = "main") -> None:
        for _ in range(rounds):
            self.faults.disturb(voters, line)
            self.clients.await_progress(voters)

    def degrade(self) -> None:
        self.faults.hold(REPLICATION)
        until("replication to degrade", lambda: self.cluster.is_degraded(EAST))

    def await_protection(self) -> None:
        until("replication to recover", lambda: not self.cluster.is_degraded(NODES))

    def await_standing_order(self) -> None:
        until(
            "the takeover to be armed",
            lambda: not any(self.cluster.metric(node, "automatic_promotion_off") for node in NODES),
        )

    def approve_drill(self) -> None:
        for operator in ("alice", "bob"):
            self.insist(f"session approve {DRILL} --as={operator}")

    def postpone_drill(self, node: str) -> Result:
        later = TIMETABLE.replace(str(FIRST_DAY), str(FIRST_DAY + timedelta(days=7)))
        file = self.cluster.write("postponed.toml", later)
        return self.cluster.cli.run(f"calendar set {file} --node={node} --reason=history", ANY)

    def cut_link_before_drill(self) -> None:
        self.approve_drill()
        self.cluster.clock.advance(DRILL_OPENS - POSTPONEMENT_S)
        self.faults.hold(BETWEEN_CENTRES)
        until("replication to degrade", lambda: self.cluster.is_degraded(EAST))

    def open_without_primary(self) -> None:
        """The primary serves nobody from the drill's time on, whatever its timetable says by then."""
        with self.history.line_change("open-branch") as step:
            step["unplanned"] = True
            time.sleep(max(0.0, DRILL_OPENS - self.cluster.clock.now()))
            self.insist(f"session open {DRILL} --unplanned --node={WEST[0]} --confirm=west")
        self.cluster.await_service(WEST)

    def roll_over(self) -> None:
        # If the timetable no longer has the session, the leader rolls it over at once.
        with self.history.line_change("rollover"):
            with self.history.line_change("end-session"):
                self.insist(f"session close {DRILL} --confirm={DRILL}")
            self.insist(f"session rollover {DRILL} --hold-rest --confirm={DRILL}")

    def allow_new_logins(self) -> None:
        """Passes the pause of codes. Only a new login shows the holds."""
        self.cluster.clock.advance(self.cluster.clock.now() + 40)

    def await_lost_side(self, node: str) -> None:
        with self.history.line_change("read-lost-side"):
            until("the gap to close", lambda: not self.cluster.has_gap(node))

    def open_branch(self) -> None:
        self.approve_drill()
        with self.history.line_change("end-session"):
            self.cluster.clock.advance(DRILL_OPENS)
        with self.history.line_change("open-branch"):
            self.insist(f"session open {DRILL} --confirm={DRILL}")
        self.cluster.await_service(WEST)

    def promote(self, signed_loss: int | None, flags: str = "") -> None:
        """Two operators promote the secondary. A loss of None is unknown."""
        if signed_loss != 0:
            flags += f" --accept-loss={signed_loss or 'unknown'}"
        command = f"centre promote --to=west --node={WEST[0]} --confirm=west {flags}"
        operators = cycle(("alice", "bob"))

        def approve() -> Result | None:
            result = self.insist(f"{command} --as={next(operators)}")
            return result if result.code == ALREADY or result.json()["done"] else None

        with self.history.line_change("promotion") as step:
            result = until("the promotion", approve)
        step.update(loss=signed_loss, keeps_tokens=signed_loss == 0)
        # The command reports "0", "at most N entries" or "unknown", which may be less than was signed.
        if result.code != ALREADY and (reported := re.search(r"\d+", result.json()["loss"])):
            step["loss"] = int(reported[0]) if signed_loss is None else min(signed_loss, int(reported[0]))


# Each scenario returns the nodes that serve at its end.
Nodes = tuple[str, ...]


def elections(run: Run) -> Nodes:
    run.disturb(EAST, rounds=3)
    return EAST


def degraded_line(run: Run) -> Nodes:
    run.degrade()
    run.disturb(EAST, rounds=3)
    run.faults.release(REPLICATION)
    run.await_protection()
    return EAST


def branch(run: Run) -> Nodes:
    run.clients.names_main_line = True
    run.open_branch()
    run.clients.await_progress(WEST, active_tokens=3)
    run.disturb(WEST, rounds=3, line=DRILL)
    with run.history.line_change("end-session"):
        run.insist(f"session close {DRILL} --confirm={DRILL}")
    with run.history.line_change("rollover"):
        run.insist(f"session rollover {DRILL} --hold-rest --confirm={DRILL}")
    # A code of the next step allows new logins, which show the holds.
    run.cluster.clock.advance(run.cluster.clock.now() + 30)
    run.clients.await_progress(EAST, active_tokens=2)
    return EAST


def branch_lost(run: Run) -> Nodes:
    """The secondary is cut off in a drill. Its clients keep calling it, and the primary resumes."""
    to_witness = lanes_between(WEST, ["witness"])
    run.clients.names_main_line = True
    run.await_standing_order()
    run.open_branch()
    run.clients.await_progress(WEST, writes=20, active_tokens=3)
    with run.history.line_change("abandon"):
        # The branch goes on under the witness's lease, and flags its removals.
        run.faults.hold(BETWEEN_CENTRES)
        run.clients.await_progress(WEST)
        run.faults.hold(to_witness)
        run.cluster.await_service(EAST)
    run.clients.await_progress(EAST, active_tokens=2)
    run.faults.release(BETWEEN_CENTRES + to_witness)
    run.await_lost_side(EAST[0])
    run.clients.await_progress(EAST, active_tokens=2)
    return EAST


def end_unplanned_drill(run: Run) -> Nodes:
    adopted = f"session show {DRILL} --node={EAST[0]}"
    until("the adoption", lambda: '"open"' in run.cluster.cli.run(adopted, ANY).stdout)
    run.await_protection()
    run.clients.await_progress(WEST)
    run.roll_over()
    run.allow_new_logins()
    run.clients.await_progress(EAST, active_tokens=2)
    return EAST


def unplanned(run: Run) -> Nodes:
    """The secondary opens the drill while the primary is off."""
    run.approve_drill()
    with run.history.line_change("end-session"):
        run.cluster.clock.advance(DRILL_OPENS)
    run.cluster.machines.cut_power(*EAST)
    run.open_without_primary()
    run.clients.await_progress(WEST, active_tokens=2)
    run.cluster.machines.repair(*EAST)
    run.cluster.machines.start(*EAST)
    return end_unplanned_drill(run)


def postponed(run: Run) -> Nodes:
    """The primary postpones the drill behind a cut link, and the secondary opens it at the old time."""
    run.cut_link_before_drill()
    result = run.postpone_drill(EAST[0])
    if result.code != DEGRADED:
        raise BenchError(f"`calendar set` exited with {result.code}: {result.stderr}")
    run.open_without_primary()
    run.clients.await_progress(WEST, active_tokens=2)
    run.faults.release(BETWEEN_CENTRES)
    return end_unplanned_drill(run)


def switchover(run: Run) -> Nodes:
    with run.faults.slow_lanes(), ThreadPoolExecutor(1) as pool:
        stalled = pool.submit(run.faults.stall)
        with run.history.line_change("switchover"):
            run.insist("centre switchover --to=west --confirm=west")
        stalled.result()
    run.clients.await_progress(WEST)
    run.disturb(WEST, rounds=1)
    return WEST


def takeover(run: Run) -> Nodes:
    """The old primary keeps running, and its clients keep calling it."""
    cluster, lanes = run.cluster, lanes_between(EAST, (*WEST, "witness"))
    run.await_standing_order()
    with run.history.line_change("promotion") as step:
        step.update(loss=0, keeps_tokens=True)
        run.faults.hold(lanes)
        until("the takeover", lambda: any(cluster.metric(node, "serving") for node in WEST))
    run.clients.await_progress(WEST)
    # The old primary now gets the responses that were under way, and learns of its successor.
    run.faults.in_order(run.faults.release, run.faults.some_order(), EAST, lanes)
    return WEST


def primary_destroyed(run: Run) -> Nodes:
    """The secondary falls behind for a random time, in which `sync` may or may not degrade."""
    run.faults.hold(REPLICATION)
    time.sleep(run.faults.dice.uniform(0.3, 2.0))
    run.cluster.machines.cut_power(*EAST)
    run.promote(0 if run.cluster.protection == "strict" else None, "--accept-split-brain")
    return WEST


def primary_fenced(run: Run) -> Nodes:
    """The old primary serves until it is frozen and read, so the loss has a bound."""
    run.faults.hold(REPLICATION)
    run.clients.await_progress(EAST)
    run.promote(ACCEPTED_LOSS)
    run.faults.release(REPLICATION)
    run.await_lost_side(WEST[0])
    return WEST


@dataclass(frozen=True)
class Scenario:
    name: str
    play: Callable[[Run], Nodes]
    # Successive seeds of the scenario take these modes in turn.
    protections: tuple[str, ...] = ("sync",)
    has_witness: bool = False
    has_drill: bool = False


SCENARIOS = (
    Scenario("async", elections, ("async",)),
    Scenario("sync", elections),
    Scenario("strict", elections, ("strict",)),
    Scenario("degraded", degraded_line),
    Scenario("branch", branch, has_drill=True),
    Scenario("switchover", switchover, ("sync", "strict", "async")),
    Scenario("takeover", takeover, ("sync", "strict"), has_witness=True),
    Scenario("destroyed", primary_destroyed, ("sync", "strict", "async")),
    Scenario("fenced", primary_fenced, ("async", "sync")),
    Scenario("branch-lost", branch_lost, has_witness=True, has_drill=True),
    Scenario("unplanned", unplanned, has_drill=True),
    Scenario("postponed", postponed, has_drill=True),
)


def scenario_of(seed: int) -> tuple[Scenario, str]:
    turn, index = divmod(seed, len(SCENARIOS))
    scenario = SCENARIOS[index]
    return scenario, scenario.protections[turn % len(scenario.protections)]


def seed_of(name: str) -> int:
    return [scenario.name for scenario in SCENARIOS].index(name)


def record(cluster: Cluster, seed: int) -> Run:
    """Plays the seed, and saves its history even if it fails."""
    scenario, protection = scenario_of(seed)
    cluster.start(protection, scenario.has_witness, scenario.has_drill)
    cluster.add_machine_accounts()
    run = Run(cluster, seed)
    try:
        with run.clients.running():
            run.clients.await_progress(EAST, writes=12, active_tokens=4)
            nodes = scenario.play(run)
            run.clients.await_progress(nodes, writes=8)
        run.clients.read_everything(nodes[0])
    finally:
        run.history.save(cluster.folder / "history.json")
    return run
