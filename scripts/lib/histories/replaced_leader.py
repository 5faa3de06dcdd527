"""A directed test: a replaced leader never confirms a token that its successor has ended.

The fault that it looks for: a Raft engine credits an old acknowledgement to a later request with the same
last entry, and takes that as proof that it still led after the read began.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from identity_bench.processes import BenchError
from year.machines import NODES
from year.waiting import until

from .cluster import DRILL, EAST, WEST, Account, Cluster, lanes_between
from .relay import Lane
from .scenarios import REPLICATION, Run

LINES = ("degraded", "async", "branch")
STEP_S = 0.1
CALL_S = 5


def confirms_ended_token(cluster: Cluster, kind: str) -> bool:
    cluster.start("async" if kind == "async" else "sync", has_drill=kind == "branch")
    run = Run(cluster, seed=0)
    if kind == "branch":
        run.open_branch()
    elif kind == "degraded":
        run.faults.hold(REPLICATION)
    voters, line = (WEST, DRILL) if kind == "branch" else (EAST, "main")
    try:
        until("a login", partial(logs_in, run, voters[0], cluster.administrators[0]))
        # On a busy machine, the held acknowledgements can time out before their release. Such an
        # attempt proves nothing, so the next account tries again.
        for account in cluster.users:
            until("a login", partial(logs_in, run, voters[0], account))
            if kind == "degraded" and not cluster.is_degraded(EAST):
                raise BenchError(
                    "a write was acknowledged without the secondary, but the line is not degraded"
                )
            if (is_active := attempt(run, account, voters, line)) is not None:
                return is_active
    finally:
        run.history.save(cluster.folder / "history.json")
    raise BenchError("in no attempt did the old leader accept the late acknowledgements")


def logs_in(run: Run, node: str, account: Account) -> bool:
    return run.calls.log_in(node, account, CALL_S).get("token") is not None


def attempt(run: Run, account: Account, voters: tuple[str, ...], line: str) -> bool | None:
    """Returns whether the old leader confirmed the token, or None if the steps missed their timing."""
    cluster, calls, faults = run.cluster, run.calls, run.faults
    last_index, applied_index = (f'line_{name}_index{{line="{line}"}}' for name in ("last", "applied"))
    until(
        "an idle line",
        lambda: len({cluster.metric(n, m) for n in voters for m in (last_index, applied_index)}) == 1,
    )
    old = until("a leader", lambda: cluster.leader(voters, line))
    followers = [node for node in voters if node != old]
    acknowledgements = [Lane(old, follower, is_response=True) for follower in followers]
    other_lanes = [lane for lane in lanes_between([old], NODES) if lane not in acknowledgements]

    with ThreadPoolExecutor(2) as pool:
        # 1. Both followers store one write, and their acknowledgements are delayed. It is another
        # person's logout, because most other writes begin with a read, which would wait too.
        faults.hold(acknowledgements)
        write = pool.submit(calls.log_out, old, cluster.administrators[0], 0, CALL_S)
        time.sleep(2 * STEP_S)
        write_index = min(cluster.metric(node, last_index) for node in followers)

        # 2. The leader is cut off, and the person logs out at its successor.
        faults.hold(other_lanes)
        new = until("a new leader", lambda: cluster.leader(followers, line))
        until("the logout", lambda: calls.log_out(new, account, 0, CALL_S)["outcome"] in ("done", "rejected"))
        was_waiting = cluster.metric(old, applied_index) < write_index == cluster.metric(old, last_index)

        # 3. The old leader gets a token check, and then the acknowledgements, one after the other.
        check = pool.submit(calls.check_tokens, old, [(account, 0)], CALL_S)
        for lane in acknowledgements:
            time.sleep(STEP_S)
            faults.release([lane])
        time.sleep(3 * STEP_S)
        # It is still cut off, so only those acknowledgements can have committed the write there.
        has_accepted = was_waiting and cluster.metric(old, applied_index) >= write_index
        faults.release(other_lanes)
        is_active = bool(check.result().get("active"))
        write.result()
    return is_active if is_active or has_accepted else None
