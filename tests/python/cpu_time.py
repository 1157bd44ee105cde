"""A pytest plugin that adds the CPU time of each test file, servers included, to the JUnit report."""

import collections
import contextlib
import ctypes
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

PR_SET_CHILD_SUBREAPER = 36
# Fields of /proc/PID/stat, counted from the end of the name. The times include reaped descendants.
PARENT_FIELD = 1
TIME_FIELDS = slice(11, 15)

_reported_ms = 0


def pytest_collection_finish() -> None:
    global _reported_ms
    _reported_ms = used_ms()


def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """Charges the last test of a file with the time since the previous file, because scanning /proc is slow."""
    global _reported_ms
    if nextitem is None or nextitem.path != item.path:
        # A process that loses its parent takes its time with it.
        total_ms = used_ms()
        item.user_properties.append(("cpu_ms", max(0, total_ms - _reported_ms)))
        _reported_ms = total_ms


def used_ms() -> int:
    """Returns the CPU time of this process and its descendants, whether they are running or have been reaped."""
    ticks = {}
    children = collections.defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            fields = Path("/proc", pid, "stat").read_bytes().rpartition(b") ")[2].split()
            ticks[int(pid)] = sum(map(int, fields[TIME_FIELDS]))
            children[int(fields[PARENT_FIELD])].append(int(pid))

    def total_ticks(pid: int) -> int:
        return ticks[pid] + sum(map(total_ticks, children[pid]))

    return total_ticks(os.getpid()) * 1000 // os.sysconf("SC_CLK_TCK")


@contextlib.contextmanager
def adopting_orphans() -> Iterator[None]:
    """Makes this process the parent of descendants that lose theirs in the block, so that their time is counted."""
    prctl = ctypes.CDLL(None).prctl
    prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    try:
        yield
    finally:
        prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(0))
