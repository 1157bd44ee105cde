"""The master's cost per operation at ten times the files, entries and clients, and throughput with more workers."""

import contextlib
import dataclasses
import functools
import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

from bench import harness, network
from bench.driver import MIB, Driver, anonymous_bytes, cpu_seconds
from bench.harness import Figure, Run
from bench.split_cluster import SplitCluster

FACTOR = 10
# The largest ratio of two costs that counts as the same cost.
TOLERANCE = 1.2
IN_FLIGHT = 32
# One round changes this many batches of files.
BATCHES, BATCH_FILES = 4, 1000
# Reads cost less than changes, so they are repeated to run for a similar time.
STAT_PASSES, LISTED_ENTRIES = 4, 200_000

WORKER_BYTES_PER_SECOND = 40_000_000
DATA_FILES, DATA_FILE_BYTES, READERS = 1024, 256 << 10, 64
SPEEDUP_TARGET = 3.6


@dataclasses.dataclass(frozen=True)
class Cost:
    """Seconds per operation."""

    cpu: float
    wall: float


@dataclasses.dataclass(frozen=True)
class Subject:
    """One side of a comparison. A round uses a batch of files in each of `directories`, which have `entries` each."""

    cluster: SplitCluster
    driver: Driver
    directories: Sequence[str]
    entries: int
    batch_files: int

    def read_round(self, listed_entries: int) -> dict[str, Cost]:
        stats, listings = STAT_PASSES * self.batch_files, max(1, listed_entries // BATCHES // self.entries)
        steps = {
            "stat": (stats, functools.partial(self._batch, "stat", calls=stats)),
            "listed entry": (listings * self.entries, functools.partial(self._list, listings)),
        }
        return self._measure(steps)

    def write_round(self) -> dict[str, Cost]:
        """Renames, deletes and recreates files, which keeps their number constant."""
        steps: dict[str, Callable[[str], float]] = {
            "rename": functools.partial(self._batch, "rename"),
            "delete": lambda directory: self._batch("delete", f"{directory}.moved"),
            "create": functools.partial(self._batch, "write"),
        }
        return self._measure({name: (self.batch_files, step) for name, step in steps.items()})

    def _measure(self, steps: Mapping[str, tuple[int, Callable[[str], float]]]) -> dict[str, Cost]:
        """Runs the steps in each directory. A step has a number of operations, and a function that returns seconds."""
        cpu, wall = dict.fromkeys(steps, 0.0), dict.fromkeys(steps, 0.0)
        for directory in self.directories:
            for name, (count, step) in steps.items():
                operations, before = count * len(self.directories), cpu_seconds([self.cluster.master.pid])
                wall[name] += step(directory) / operations
                cpu[name] += (cpu_seconds([self.cluster.master.pid]) - before) / operations
        return {name: Cost(cpu[name], wall[name]) for name in steps}

    def _batch(self, operation: str, directory: str, calls: int | None = None) -> float:
        return self.driver.run(operation, directory, self.batch_files, calls=calls, in_flight=IN_FLIGHT)

    def _list(self, calls: int, directory: str) -> float:
        return self.driver.run("list", directory, self.entries, calls=calls)


def start_cluster(run: Run, name: str, settings: Mapping[str, object] | None = None) -> SplitCluster:
    return run.start(SplitCluster(run.directory / name, settings or {}))


def connect(run: Run, cluster: SplitCluster, clients: int = 1) -> Driver:
    driver = Driver.start(f"gfs://{cluster.address}", run.directory, "--write-type=MUST_CACHE", f"--clients={clients}")
    return run.cleanup.enter_context(contextlib.closing(driver))


def fill(driver: Driver, directories: Sequence[str], entries: int) -> None:
    for directory in directories:
        driver.run("mkdir", directory)
        driver.run("write", directory, entries, in_flight=4 * IN_FLIGHT)


def compare(run: Run, sizes: str, small: Subject, large: Subject) -> Iterator[Figure]:
    """Alternates the two subjects, and discards a first round. Reads come first, so that they meet no tombstones."""
    for subject in (small, large):
        for directory in subject.directories:
            subject.driver.run("mkdir", f"{directory}.moved")
    reads = functools.partial(Subject.read_round, listed_entries=run.scaled(LISTED_ENTRIES))
    for one_round in (reads, Subject.write_round):
        rounds = [(one_round(small), one_round(large)) for _ in range(run.rounds + 1)][1:]
        for name in rounds[0][0]:
            few, many = (median([costs[name] for costs in side]) for side in zip(*rounds, strict=True))
            measured = f"master CPU {change(few.cpu, many.cpu)}; wall time {change(few.wall, many.wall)}"
            yield Figure(f"{name}, {sizes}", measured, f"CPU ≤ {TOLERANCE}×", many.cpu <= TOLERANCE * few.cpu)


def median(costs: Sequence[Cost]) -> Cost:
    return Cost(statistics.median(cost.cpu for cost in costs), statistics.median(cost.wall for cost in costs))


def change(few_seconds: float, many_seconds: float) -> str:
    return f"{few_seconds * 1e6:.2f} and {many_seconds * 1e6:.2f} µs, {many_seconds / few_seconds:.2f}×"


def files(run: Run) -> Iterator[Figure]:
    entries, subjects, totals = run.scaled(BATCH_FILES), [], []
    for count in (20, 20 * FACTOR):
        cluster, directories = start_cluster(run, str(count)), [f"/{number}" for number in range(count)]
        driver = connect(run, cluster)
        fill(driver, directories, entries)
        subjects.append(Subject(cluster, driver, directories[:: count // BATCHES], entries, entries))
        totals.append(count * entries)
    few, many = (footprint(subject.cluster) for subject in subjects)
    for name in few:
        yield Figure(f"per further file, {name}", f"{(many[name] - few[name]) / (totals[1] - totals[0]):,.0f} bytes")
    yield from compare(run, f"{totals[0]:,} and {totals[1]:,} files", *subjects)


def footprint(cluster: SplitCluster) -> dict[str, float]:
    """Flushes the metastore, and returns the master's sizes in bytes."""
    cluster.cli("fsadmin", "journal", "checkpoint")
    master = cluster.master
    # The results of operations are kept for retries, so their size follows the rate of changes.
    results = master.metric("Master_RocksDiskBytes_operations")
    return {
        "master memory, while its caches have space": anonymous_bytes([master.pid]),
        "metastore disk": master.metric("Master_RocksInodeLiveSstFilesSize") - results,
        "metastore disk for operation results, until they expire": results,
        "journal entries, until the next checkpoint": master.metric("Master_JournalEntryBytes"),
    }


def directory(run: Run) -> Iterator[Figure]:
    """Both directories are in one cluster, so that only their sizes differ."""
    cluster, sizes = start_cluster(run, "cluster"), [run.scaled(5000), run.scaled(5000) * FACTOR]
    driver, subjects = connect(run, cluster), []
    for entries in sizes:
        fill(driver, [f"/{entries}"], entries)
        subjects.append(Subject(cluster, driver, [f"/{entries}"] * BATCHES, entries, run.scaled(BATCH_FILES)))
    yield from compare(run, f"directories of {sizes[0]:,} and {sizes[1]:,} entries", *subjects)


def clients(run: Run) -> Iterator[Figure]:
    """Calls rotate over the clients, with the same number in flight on both sides."""
    entries, directories = run.scaled(BATCH_FILES), [f"/{number}" for number in range(BATCHES)]
    counts, subjects, grown = [run.scaled(32), run.scaled(32) * FACTOR], [], []
    for count in counts:
        cluster = start_cluster(run, str(count))
        # Before the fill, because new connections would reuse the memory that it frees.
        before, driver = anonymous_bytes([cluster.master.pid]), connect(run, cluster, count)
        driver.run("list", "/", 0, calls=count)
        grown.append(anonymous_bytes([cluster.master.pid]) - before)
        fill(driver, directories, entries)
        subjects.append(Subject(cluster, driver, directories, entries, entries))
    per_client = (grown[1] - grown[0]) / (counts[1] - counts[0])
    totals = f"{grown[0] / MIB:.1f} and {grown[1] / MIB:.1f} MiB for all"
    yield Figure("per further native client, master memory", f"{per_client / 1024:.0f} KiB ({totals})")
    yield from compare(run, f"{counts[0]} and {counts[1]} clients", *subjects)


@dataclasses.dataclass(frozen=True)
class Pass:
    """One read of the whole data set."""

    seconds: float
    worker_cpu_seconds: float
    bytes_by_worker: list[float]


def read_all(cluster: SplitCluster, driver: Driver, count: int) -> Pass:
    def served() -> list[float]:
        return [worker.metric("goosefs_worker_read_cached_bytes_total") for worker in cluster.workers]

    pids, served_before = [worker.pid for worker in cluster.workers], served()
    cpu_before = cpu_seconds(pids)
    seconds = driver.run("read", "/data", count, DATA_FILE_BYTES, in_flight=READERS)
    cpu = cpu_seconds(pids) - cpu_before
    sent = [after - before for before, after in zip(served_before, served(), strict=True)]
    allowed = seconds * WORKER_BYTES_PER_SECOND + network.BURST_BYTES
    assert sum(sent) >= count * DATA_FILE_BYTES and max(sent) <= allowed, "reads bypassed the bandwidth limit"
    return Pass(seconds, cpu, sent)


def workers(run: Run) -> Iterator[Figure]:
    """Each block has one replica, on the worker that the hash ring chose."""
    if reason := network.why_limits_unavailable():
        yield Figure("warm reads from bandwidth-limited workers", f"skipped: {reason}")
        return
    links = network.LimitedNetwork(run.cleanup)
    count, readers = run.scaled(DATA_FILES), {}
    for size in (1, 2, 4):
        cluster = start_cluster(run, str(size))
        cluster.add_workers(size - 1)
        cluster.disable_short_circuit_reads()
        for worker in cluster.workers:
            links.limit(worker.rpc_port, WORKER_BYTES_PER_SECOND)
        driver = connect(run, cluster)
        driver.run("mkdir", "/data")
        driver.run("write", "/data", count, DATA_FILE_BYTES, in_flight=IN_FLIGHT)
        readers[size] = functools.partial(read_all, cluster, driver, count)
    rounds = [{size: read() for size, read in readers.items()} for _ in range(run.rounds)]
    passes = {size: sorted((it[size] for it in rounds), key=lambda it: it.seconds)[run.rounds // 2] for size in readers}
    total_bytes = count * DATA_FILE_BYTES
    for size, done in passes.items():
        speedup, target = passes[1].seconds / done.seconds, SPEEDUP_TARGET if size == 4 else 0
        shares = ", ".join(f"{sent / sum(done.bytes_by_worker):.1%}" for sent in done.bytes_by_worker)
        what = (
            f"warm read of {count:,} × {DATA_FILE_BYTES >> 10} KiB, {size} × {WORKER_BYTES_PER_SECOND / 1e6:.0f} MB/s"
        )
        measured = f"{total_bytes / done.seconds / 1e6:.1f} MB/s, {speedup:.2f}× one worker; shares {shares}"
        yield Figure(what, measured, f"≥ {target}×" if target else "", speedup >= target)
    per_gib = passes[4].worker_cpu_seconds / (total_bytes / (1 << 30))
    yield Figure(f"worker CPU per GiB served over TCP, in files of {DATA_FILE_BYTES >> 10} KiB", f"{per_gib:.2f} s")


def heartbeats(run: Run) -> Iterator[Figure]:
    """Adds idle workers. At the default interval, their heartbeats would be lost in the master's background work."""
    cluster, added = start_cluster(run, "cluster", {"goosefs.master.worker.heartbeat.interval": "20ms"}), run.scaled(16)
    master = cluster.master

    def idle_rates() -> tuple[float, float]:
        """Returns the master's CPU seconds and heartbeats per second."""
        beats, cpu = master.metric("Cluster_heartbeats"), cpu_seconds([master.pid])
        seconds, _ = harness.timed(lambda: time.sleep(run.scaled(4)))
        return (cpu_seconds([master.pid]) - cpu) / seconds, (master.metric("Cluster_heartbeats") - beats) / seconds

    (few_cpu, few_beats), before = idle_rates(), anonymous_bytes([master.pid])
    cluster.add_workers(added)
    (many_cpu, many_beats), grown = idle_rates(), anonymous_bytes([master.pid]) - before
    per_beat = (many_cpu - few_cpu) / (many_beats - few_beats)
    yield Figure(f"master CPU per heartbeat, at {many_beats:.0f} per second", f"{per_beat * 1e6:.0f} µs")
    per_worker = f"{grown / added / 1024:.0f} KiB ({grown / MIB:.1f} MiB for {added})"
    yield Figure("per further idle worker, master memory", per_worker)
    yield Figure("memory of an idle worker", f"{anonymous_bytes([cluster.workers[0].pid]) / MIB:.1f} MiB")


if __name__ == "__main__":
    harness.main({row.__name__: row for row in (files, directory, clients, workers, heartbeats)})
