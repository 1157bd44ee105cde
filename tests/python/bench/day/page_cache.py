"""Limits the page cache of a set of processes, without limiting their other memory.

A fixed limit on a control group would leave less page cache to a system with larger heaps. Instead, a thread lowers the
limit until the kernel has evicted the excess pages, and lifts it again.
"""

import contextlib
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

INTERVAL_SECONDS = 0.25
UNLIMITED_BYTES = 1 << 60


@contextlib.contextmanager
def limited(members: Path, pids: Iterable[int], limit_bytes: int) -> Iterator[list[int]]:
    """Moves processes to a `memory_group`. Yields a growing list of the page cache's sizes before each eviction."""
    group = members.parent
    is_v1 = (group / "memory.limit_in_bytes").exists()
    limit = group / ("memory.limit_in_bytes" if is_v1 else "memory.high")
    usage = group / ("memory.usage_in_bytes" if is_v1 else "memory.current")
    if is_v1:
        # At the limit, a process waits instead of being killed.
        (group / "memory.oom_control").write_text("1")
    for pid in pids:
        members.write_text(str(pid))
    sizes: list[int] = []
    stop = threading.Event()

    def evict() -> None:
        while not stop.wait(INTERVAL_SECONDS):
            counters = dict(line.split() for line in (group / "memory.stat").read_text().splitlines())
            sizes.append(int(counters["active_file"]) + int(counters["inactive_file"]))
            excess_bytes = sizes[-1] - limit_bytes
            if excess_bytes > 0:
                # The kernel refuses while too many pages are dirty.
                with contextlib.suppress(OSError):
                    limit.write_text(str(int(usage.read_text()) - excess_bytes))
                limit.write_text(str(UNLIMITED_BYTES))

    thread = threading.Thread(target=evict, daemon=True)
    thread.start()
    try:
        yield sizes
    finally:
        stop.set()
        thread.join()
