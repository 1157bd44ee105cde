"""Repeats a warm-up until the just-in-time compilers of the processes under test are idle."""

import contextlib
import os
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from bench.harness import timed

# The share of the elapsed time that compilers may use in a warm system.
IDLE_SHARE = 0.05
# HotSpot's names for its threads, as the kernel truncates them.
COMPILER_THREADS = ("C1 CompilerThre", "C2 CompilerThre")
PREFERRED_NICENESS = -15
# Every measured JVM needs this option, because a thread that ends takes its CPU time with it.
KEEP_COMPILER_THREADS = "-XX:-UseDynamicNumberOfCompilerThreads"


class Budget:
    """Bounds a system's warm-up at an average time per row. Slow rows may use the time that others have left."""

    # The most that one row may use, and the reserve at the start, as multiples of the average.
    MAX_ROWS = 3

    def __init__(self, row_seconds: float) -> None:
        self._row_seconds = row_seconds
        self._left_seconds = self.MAX_ROWS * row_seconds

    def next_row(self) -> float:
        """Returns the seconds that the next row may spend."""
        self._left_seconds += self._row_seconds
        return min(self._left_seconds, self.MAX_ROWS * self._row_seconds)

    def spend(self, seconds: float) -> None:
        self._left_seconds = max(0, self._left_seconds - seconds)


def until_compiled(one_pass: Callable[[], object], compiled: Callable[[], float], max_seconds: float) -> float:
    """Runs at least one pass. Returns the share of the last one that `compiled` counted as compiler time."""
    deadline = time.monotonic() + max_seconds
    while True:
        before = compiled()
        seconds, _ = timed(one_pass)
        share = (compiled() - before) / seconds
        if share <= IDLE_SHARE or time.monotonic() >= deadline:
            return share


class Compilers:
    """The compiler threads of some processes. Only a JVM has any."""

    def __init__(self, pids: Iterable[int]) -> None:
        jvms = (pid for pid in pids if Path(f"/proc/{pid}/comm").read_text() == "java\n")
        self._threads = []
        for thread in (thread for pid in jvms for thread in Path(f"/proc/{pid}/task").iterdir()):
            with _unless_ended():
                if (thread / "comm").read_text().startswith(COMPILER_THREADS):
                    self._threads.append(thread)

    def cpu_seconds(self) -> float:
        return sum(int((thread / "schedstat").read_text().split()[0]) for thread in self._threads) / 1e9

    @contextlib.contextmanager
    def preferred(self) -> Iterator[None]:
        """Raises their priority, if permitted. On few cores, dozens of request threads otherwise starve them."""
        self._renice(PREFERRED_NICENESS)
        try:
            yield
        finally:
            self._renice(os.getpriority(os.PRIO_PROCESS, 0))

    def _renice(self, niceness: int) -> None:
        for thread in self._threads:
            with _unless_ended(), contextlib.suppress(PermissionError):
                os.setpriority(os.PRIO_PROCESS, int(thread.name), niceness)


def _unless_ended() -> contextlib.suppress:
    return contextlib.suppress(FileNotFoundError, ProcessLookupError)
