"""Runs a paced, verified workload through all protocols for 30 minutes, and checks that resource use levels off.

The caches, the journal segments and the retention of operation ids are so small that they fill early. A worker's cache
of read permissions does not fill in this time, and its pool of disk threads keeps the size of the largest burst.
`levels.py` has the rule for memory, descriptors, threads and disk use. `soak_plateau.py` has the other rows.
"""

import collections
import concurrent.futures
import contextlib
import csv
import dataclasses
import functools
import getpass
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from bench import harness, soak_plateau, soak_workloads
from bench.driver import MIB, Driver, anonymous_bytes, cpu_seconds
from bench.harness import REPORTS, Figure, Run
from bench.levels import TOLERANCE, Levels
from bench.soak_clients import Client, FuseClient, HadoopClient, OfficialClient, S3Client
from bench.soak_workloads import Workload
from bench.split_cluster import SplitCluster
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, proxy_process
from spark.gateway import QUICK_START, Jvm

DURATION_SECONDS, SAMPLES = 1800, 180
# The share of the planned calls that each workload must make, so that a stalled one fails the run.
PACE_MIN = 0.95

# At this pace the defaults would take hours or days to reach. These bounds are reached in the first third of the run.
# The checkpoints also flush RocksDB's memtables, whose size is not a setting.
LOWERED_BOUNDS = {
    "goosefs.master.journal.checkpoint.period.entries": 1000,
    "goosefs.master.journal.log.size.bytes.max": "1MB",
    "goosefs.master.metastore.cache.bytes": "1MB",
    "goosefs.master.operation.id.retention": "1min",
    "goosefs.master.process.memory.budget": "8MB",
    "goosefs.worker.tieredstore.level0.dirs.quota": "32MB",
}
SYNC_INTERVAL = {"goosefs.master.ufs.active.sync.interval": "5s"}
# The heap is resident from the start, so that only native memory can grow.
JVM_OPTIONS = [*QUICK_START, "-Xms128m", "-Xmx128m", "-XX:+AlwaysPreTouch"]


@dataclasses.dataclass(frozen=True)
class Gauge:
    """A sampled quantity. A rise of up to `noise` never counts as growth."""

    name: str
    read: Callable[[], float]
    noise: float

    def sample(self) -> float:
        try:
            return self.read()
        except (OSError, IndexError) as error:
            raise AssertionError(f"cannot sample {self.name}; has the process exited? Logs are in {REPORTS}") from error


def soak(run: Run) -> Iterator[Figure]:
    seconds = DURATION_SECONDS / run.shrink
    REPORTS.mkdir(parents=True, exist_ok=True)
    cluster = start_cluster(run)
    workloads, pids = start_clients(run, cluster)
    if reason := why_unavailable():
        yield Figure("FUSE", f"skipped: {reason}")
    gauges = [gauge for name, pid in pids.items() for gauge in process_gauges(name, pid)] + disk_gauges(cluster)
    everyone = [*pids.values(), run.bucket.server.process.pid, os.getpid()]
    cpu_before = cpu_seconds(everyone)

    stop, pool = threading.Event(), concurrent.futures.ThreadPoolExecutor(len(workloads))
    try:
        running = {name: pool.submit(pace, name, workload, stop) for name, workload in workloads.items()}
        samples = record(gauges, seconds, stop)
    finally:
        stop.set()
        pool.shutdown(wait=False)
    counts = {name: future.result(timeout=60) for name, future in running.items()}

    cores = (cpu_seconds(everyone) - cpu_before) / seconds
    yield Figure("duration", f"{seconds / 60:.1f} min at {cores:.2f} cores, with the store and the clients")
    yield Figure("lowered settings", ", ".join(f"{key}={value}" for key, value in LOWERED_BOUNDS.items()))
    for name, calls in counts.items():
        details = ", ".join(f"{count:,} {step}" for step, count in calls.most_common())
        required = PACE_MIN * calls_per_second(name) * seconds
        measured = f"{calls.total():,}: {details}"
        yield Figure(f"verified calls, {name}", measured, f"≥ {required:,.0f}", calls.total() >= required)
    evicted = cluster.workers[0].metric("goosefs_worker_evicted_blocks_total")
    yield Figure("evicted blocks", f"{evicted:,.0f}", "> 0", evicted > 0)
    yield Figure("journal entries", f"{cluster.master.metric('Master_JournalEntries'):,.0f}")
    for gauge, series in zip(gauges, zip(*samples, strict=True), strict=True):
        levels = Levels.of(series)
        measured = f"{levels.middle:.1f} in the middle third, {levels.last:.1f} in the last"
        target = f"rise ≤ {TOLERANCE:.0%} or {gauge.noise:g}"
        yield Figure(gauge.name, measured, target, levels.has_levelled_off(gauge.noise))


def start_cluster(run: Run) -> SplitCluster:
    run.bucket.put_many(soak_workloads.shared_objects() | {"outside/": b""})
    cluster = SplitCluster(run.directory / "cluster", LOWERED_BOUNDS | SYNC_INTERVAL)
    run.cleanup.callback(keep_logs, cluster)
    run.start(cluster).mount("data", f"s3://{run.bucket.name}/", run.bucket.server.endpoint)
    return cluster


def keep_logs(cluster: SplitCluster) -> None:
    for log in cluster.directory.glob("*.log"):
        shutil.copy(log, REPORTS / f"soak-{log.name}")


def start_clients(run: Run, cluster: SplitCluster) -> tuple[dict[str, Workload], dict[str, int]]:
    """Returns the workloads, and the ids of the processes that run GooseFS's code."""
    enter = run.cleanup.enter_context
    gateway, port = enter(proxy_process(cluster, cluster.address))
    driver = enter(contextlib.closing(Driver.start(f"gfs://{cluster.address}", run.directory)))
    jvm = enter(contextlib.closing(Jvm(run.directory, [], JVM_OPTIONS)))
    pids = {
        "master": cluster.master.pid,
        "worker": cluster.workers[0].pid,
        "S3 gateway": gateway.pid,
        "native client": driver.pid,
        "Hadoop JVM": jvm.process.pid,
    }
    clients: dict[str, Client] = {
        "gRPC": OfficialClient(cluster),
        "S3": S3Client(Endpoint.create_key(cluster.cli, port, getpass.getuser())),
        "Hadoop": HadoopClient(jvm, cluster.address),
    }
    if not why_unavailable():
        mount = enter(Mount(cluster, lifetime=2 * DURATION_SECONDS))
        clients["FUSE"], pids["FUSE daemon"] = FuseClient(mount.path), mount.pid
    for name in clients:
        cluster.cli("fs", "mkdir", f"/data/{name}")
    workloads = {name: soak_workloads.mixed(client, name) for name, client in clients.items()}
    workloads["native"] = soak_workloads.native(cluster, driver)
    workloads["background"] = soak_workloads.background(cluster, run.bucket, port)
    return workloads, pids


def calls_per_second(workload: str) -> float:
    return 1.0 if workload == "background" else 3.0


def pace(name: str, workload: Workload, stop: threading.Event) -> collections.Counter[str]:
    """Runs a workload at a fixed rate, and returns its calls by step. A failure sets `stop`."""
    counts: collections.Counter[str] = collections.Counter()
    start = time.monotonic()
    try:
        while not stop.wait(start + counts.total() / calls_per_second(name) - time.monotonic()):
            step, calls = next(workload)
            counts[step] += calls
    except Exception as error:
        stop.set()
        raise AssertionError(f"the {name} workload failed after {counts.total():,} calls: {error!r}") from error
    return counts


def record(gauges: list[Gauge], seconds: float, stop: threading.Event) -> list[list[float]]:
    """Samples the gauges for `seconds`, or until `stop` is set. Writes each sample to reports/soak.csv at once."""
    samples, start = [], time.monotonic()
    with open(REPORTS / "soak.csv", "w", newline="", buffering=1) as file:
        writer = csv.writer(file)
        writer.writerow(["seconds", *(gauge.name for gauge in gauges)])
        for number in range(1, SAMPLES + 1):
            if stop.wait(start + seconds * number / SAMPLES - time.monotonic()):
                break
            samples.append([gauge.sample() for gauge in gauges])
            writer.writerow(round(value, 3) for value in [time.monotonic() - start, *samples[-1]])
    return samples


def process_gauges(name: str, pid: int) -> list[Gauge]:
    return [
        Gauge(f"{name}, anonymous memory (MiB)", lambda: anonymous_bytes([pid]) / MIB, noise=2),
        Gauge(f"{name}, descriptors", lambda: len(os.listdir(f"/proc/{pid}/fd")), noise=4),
        Gauge(f"{name}, threads", lambda: len(os.listdir(f"/proc/{pid}/task")), noise=2),
    ]


def disk_gauges(cluster: SplitCluster) -> list[Gauge]:
    master, worker = cluster.master.directory, cluster.workers[0].directory
    paths = {
        "journal": master / "journal",
        "metastore": master / "metastore",
        "master's other files": master / "master",
        "cache": worker / "cache",
        "worker's other files": worker / "worker",
    }
    return [Gauge(f"{name}, disk (MiB)", functools.partial(disk_mib, path), noise=1) for name, path in paths.items()]


def disk_mib(directory: Path) -> float:
    return harness.disk_bytes(directory) / MIB


if __name__ == "__main__":
    harness.main(
        {
            "soak": soak,
            "files": soak_plateau.files,
            "directories": soak_plateau.directories,
            "connections": soak_plateau.connections,
            "mount": soak_plateau.opened_files,
        }
    )
