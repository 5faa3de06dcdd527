"""Waits with a limit, and work in the background."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import local_cluster
from identity_bench.processes import BenchError
from pool import CallError

FAILURES = (BenchError, CallError)
WAIT_S = 60


def until[T](name: str, poll: Callable[[], T | None], seconds: float = WAIT_S) -> T:
    """Polls until the result is true, and returns it. A failed call counts as false."""
    return local_cluster.until(name, poll, seconds, *FAILURES)


@contextmanager
def repeating(work: Callable[[], object], pause_s: float) -> Iterator[None]:
    """Repeats `work` in a thread while the block runs. Its exception is raised at the block's end."""
    stop = threading.Event()

    def loop() -> None:
        while not stop.wait(pause_s):
            work()

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(loop)
        try:
            yield
        finally:
            stop.set()
        result.result()
