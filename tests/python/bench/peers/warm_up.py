"""Repeats a warm-up until the just-in-time compilers of the processes under test are idle."""

import contextlib
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from bench.harness import timed

# The share of a pass that compilers may use in a warm system.
IDLE_SHARE = 0.05
# HotSpot's names for its threads, as the kernel truncates them.
COMPILER_THREADS = ("C1 CompilerThre", "C2 CompilerThre")


def until_compiled(one_pass: Callable[[], object], compiled: Callable[[], float], max_seconds: float) -> float:
    """Runs at least one pass. Returns the share of the last one that `compiled` counted as compiler time."""
    deadline = time.monotonic() + max_seconds
    while True:
        before = compiled()
        seconds, _ = timed(one_pass)
        share = (compiled() - before) / seconds
        if share <= IDLE_SHARE or time.monotonic() >= deadline:
            return share


def compiler_seconds(pids: Iterable[int]) -> float:
    """Returns the CPU time of the processes' compiler threads. It is 0 unless one of them is a JVM."""
    nanoseconds = 0
    for task in (task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()):
        # Threads end during the walk.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text().startswith(COMPILER_THREADS):
                nanoseconds += int((task / "schedstat").read_text().split()[0])
    return nanoseconds / 1e9
