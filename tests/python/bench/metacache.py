"""The master's cost of a rename with a full metadata cache, under the policy LRU and under the baseline RANDOM.

RANDOM is this project's reading of Tencent's release notes, and `design/metastore.md` defines it. Its evictions walk
the cache, so the ratio grows with the cache's size. Every rename has a new target, whose lookup enters the cache.
"""

import dataclasses
import statistics
from collections.abc import Iterator

from bench import harness
from bench.driver import cpu_seconds
from bench.growth import connect, start_cluster
from bench.harness import Figure, Run
from bench.rounds import in_turn, spread

POLICY = "LRU"
BASELINE = "RANDOM"
CACHE_ENTRIES = 1_000_000
DIRECTORY_FILES = 5000
IN_FLIGHT = 64
TARGET_RATIO = 5
RECORD_KINDS = ("Inode", "Edge", "OtherRecord")


@dataclasses.dataclass(frozen=True)
class Cost:
    """The cost of one rename."""

    cpu_seconds: float
    evictions: float


class FullMaster:
    """A master that has created empty files until its metadata cache began to evict."""

    def __init__(self, run: Run, policy: str) -> None:
        settings = {
            "goosefs.master.metastore.cache.type": policy,
            "goosefs.master.metastore.inode.cache.max.size": run.scaled(CACHE_ENTRIES),
            # Only the number of entries must limit the cache.
            "goosefs.master.metastore.cache.bytes": "2GB",
        }
        cluster = start_cluster(run, policy, settings)
        self._master = cluster.master
        self._driver = connect(run, cluster)
        self._files = run.scaled(DIRECTORY_FILES)
        self._directories: list[str] = []
        # Each segment of the cache fills by itself, so the first eviction does not show that all are full.
        while self._evictions() < 2 * self._files:
            self._create_directory()

    def rename_files(self) -> Cost:
        """Renames the files of the newest directory that no round has used."""
        directory = self._directories.pop()
        self._driver.run("mkdir", f"{directory}.moved")
        evictions_before = self._evictions()
        cpu_before = cpu_seconds([self._master.pid])
        self._driver.run("rename", directory, self._files, in_flight=IN_FLIGHT)
        cpu = cpu_seconds([self._master.pid]) - cpu_before
        return Cost(cpu / self._files, (self._evictions() - evictions_before) / self._files)

    def _create_directory(self) -> None:
        directory = f"/{len(self._directories)}"
        self._driver.run("mkdir", directory)
        self._driver.run("write", directory, self._files, in_flight=IN_FLIGHT)
        self._directories.append(directory)

    def _evictions(self) -> float:
        return sum(self._master.metric(f"Master_{kind}CacheEvictions") for kind in RECORD_KINDS)


def rename(run: Run) -> Iterator[Figure]:
    masters = {policy: FullMaster(run, policy) for policy in (POLICY, BASELINE)}
    costs: dict[str, list[Cost]] = {policy: [] for policy in masters}
    for number in range(run.rounds):
        for policy in in_turn(masters, number):
            costs[policy].append(masters[policy].rename_files())
    for policy, rounds in costs.items():
        cpu = spread([cost.cpu_seconds * 1e6 for cost in rounds], "{:.0f} µs")
        evictions = spread([cost.evictions for cost in rounds], "{:.2f}")
        what = f"rename, {policy} with {run.scaled(CACHE_ENTRIES):,} entries"
        yield Figure(what, f"master CPU {cpu}; evictions {evictions}")
    pairs = zip(costs[POLICY], costs[BASELINE], strict=True)
    ratios = [baseline.cpu_seconds / ours.cpu_seconds for ours, baseline in pairs]
    what = f"renames per CPU-second, {POLICY} against {BASELINE}"
    yield Figure(what, spread(ratios, "{:.1f}×"), f"≥ {TARGET_RATIO}×", statistics.median(ratios) >= TARGET_RATIO)


if __name__ == "__main__":
    harness.main({"rename": rename})
