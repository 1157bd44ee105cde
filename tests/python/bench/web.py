"""Measures the time of a file-browser page in a small and in a large directory.

After a restart of the master, the first, the last and random pages are requested from both directories in turn. The
first listing of a directory from its store is not included.
"""

import os
import random
import statistics
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from bench import harness
from bench.harness import Figure, Run, timed
from stores.cluster import Cluster
from web.support import Visitor, address

SMALL, LARGE = 1_000, 1_000_000
PAGE_ROWS = 100
PAGES = 100
# The largest ratio of the two times that counts as the same cost.
TOLERANCE = 1.2
LOAD_SECONDS = 1800


def browser(run: Run) -> Iterator[Figure]:
    sizes = {"small": SMALL, "large": max(SMALL, run.scaled(LARGE))}
    store = Path(run.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="goosefs-", dir="/dev/shm")))
    cluster = Cluster(run.directory / "cluster", arguments=["--root-ufs", store])
    run.start(cluster)
    for directory, entries in sizes.items():
        fill(store / directory, entries)
        assert cluster.spawn("fs", "loadMetadata", f"/{directory}").wait(LOAD_SECONDS) == 0
    # Neither directory starts with its metadata in memory.
    cluster.stop()
    cluster.start()
    visitor, rng = Visitor.logged_in(cluster), random.Random(0)

    def seconds(directory: str, after: str) -> float:
        elapsed, page = timed(lambda: visitor.get(address("/files", path=f"/{directory}", after=after)))
        assert page.text.count('scope="row"') == PAGE_ROWS, page.text
        return elapsed

    cursors: dict[str, Callable[[int], str]] = {
        "first page": lambda _: "",
        "last page": lambda entries: name(entries - PAGE_ROWS - 1),
        "page at a random position": lambda entries: name(rng.randrange(entries - PAGE_ROWS)),
    }
    for what, cursor in cursors.items():
        pairs = [[seconds(it, cursor(sizes[it])) for it in sizes] for _ in range(PAGES * run.rounds)]
        small, large = (statistics.median(times) for times in zip(*pairs, strict=True))
        yield Figure(
            f"file browser, {what}: {sizes['large']:,} entries against {SMALL:,}",
            f"{large * 1000:.2f} ms against {small * 1000:.2f} ms: {large / small:.2f}×",
            f"≤ {TOLERANCE}×",
            large <= TOLERANCE * small,
        )


def name(number: int) -> str:
    return f"part-{number:07}"


def fill(directory: Path, entries: int) -> None:
    directory.mkdir()
    for number in range(entries):
        os.mknod(f"{directory}/{name(number)}", 0o644)


if __name__ == "__main__":
    harness.main({"browser": browser})
