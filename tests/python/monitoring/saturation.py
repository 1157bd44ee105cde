"""Keeps readers busy while a test watches the doctor's advice."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from conftest import eventually

# Twice the time for which a worker must be saturated before the doctor names it.
OBSERVED_SECONDS = 20


@contextlib.contextmanager
def repeating(work: Callable[[], object], threads: int) -> Iterator[None]:
    """Repeats `work` in each of `threads` until the block ends, and then raises any error of theirs."""
    is_done = threading.Event()

    def repeat() -> None:
        while not is_done.is_set():
            work()

    with ThreadPoolExecutor(threads) as pool:
        results = [pool.submit(repeat) for _ in range(threads)]
        try:
            yield
        finally:
            is_done.set()
    for result in results:
        result.result()


def assert_no_advice_for_a_while(advice: Callable[[], object]) -> None:
    """Watches for long enough that a saturated worker would be named."""
    deadline = time.monotonic() + OBSERVED_SECONDS

    def is_over() -> bool:
        is_last = time.monotonic() > deadline
        found = advice()
        assert not found, found
        return is_last

    eventually(is_over, OBSERVED_SECONDS + 120, "the end of the observation")
