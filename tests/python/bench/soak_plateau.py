"""Churns a master or a mount until its bounded tables are full, and checks that its memory then levels off.

The largest tables have no setting, and take days to fill at the pace of the row `soak`. These rows therefore repeat the
cheapest calls that add to them, without pauses. `design/metastore.md` lists the master's tables. With `--shrink`, they
may not settle in the first third of a row, which then misses its target.
"""

import contextlib
import os
from collections.abc import Callable, Iterator

from bench.driver import MIB, Driver, anonymous_bytes
from bench.harness import REPORTS, Figure, Run
from bench.levels import TOLERANCE, Levels
from bench.soak_clients import FuseClient
from bench.soak_handshake import shake_hands
from bench.soak_workloads import mixed, shared_objects
from bench.split_cluster import SplitCluster
from fuse.mount import Mount
from stores.listings import Listed, serve
from stores.proxy import Proxy

# A freshness table drops a generation after each 200,000 names, so each third of a row has whole generations.
ROUNDS = 240
# The work of one round. No file outlives its round.
NAMES = 5000
STORED_FILES = 125
CONNECTIONS = 2500
MIXED_STEPS = 100

LOWERED_BOUNDS = {
    # The master keeps the journal's entries since its last checkpoint, and a listing makes few but large ones.
    "goosefs.master.journal.checkpoint.period.entries": 200,
    "goosefs.master.metastore.cache.bytes": "1MB",
    "goosefs.master.operation.id.retention": "10s",
    "goosefs.master.process.memory.budget": "8MB",
}


def files(run: Run) -> Iterator[Figure]:
    """Most files are empty and stay in the cache, so that they cost neither a worker nor a store anything."""
    cluster = start_cluster(run)
    client = cluster.client()
    cache_only = start_driver(run, cluster, "MUST_CACHE")
    through = start_driver(run, cluster, "CACHE_THROUGH")

    def cycle(driver: Driver, parent: str, count: int, length: int, in_flight: int) -> None:
        directory = f"{parent}/files"
        moved = f"{directory}.moved"
        driver.run("mkdir", directory)
        driver.run("mkdir", moved)
        for operation, path in [("write", directory), ("read", directory), ("rename", directory), ("delete", moved)]:
            driver.run(operation, path, count, length, in_flight=in_flight)
        client.delete(parent, recursive=True)

    def churn(number: int) -> None:
        cycle(cache_only, f"/empty-{number}", NAMES - STORED_FILES, length=0, in_flight=64)
        # Each concurrent call to a local store takes a thread, and each thread keeps pages of the allocator.
        # The names repeat, because so few new ones would never fill the table of missing paths.
        cycle(through, "/stored", STORED_FILES, length=1, in_flight=2)

    yield measure(run, "master", cluster.master.pid, "files", NAMES, churn)


def directories(run: Run) -> Iterator[Figure]:
    """Each round lists a new namespace and deletes it. It looks up one missing path for each directory."""
    cluster = start_cluster(run)
    client = cluster.client()
    proxy = run.cleanup.enter_context(Proxy(run.bucket.server.port))
    serve(proxy, [Listed(f"{number:05}/", size=0) for number in range(NAMES)])

    def churn(number: int) -> None:
        name = f"listed-{number}"
        cluster.mount(name, f"s3://{run.bucket.name}/", proxy.endpoint)
        assert len(client.list_status(f"/{name}", recursive=True)) == NAMES
        cluster.cli("ns", "delete", name)
        assert not any(client.batch_exists([f"/missing-{number}-{path}" for path in range(NAMES)]))

    yield measure(run, "master", cluster.master.pid, "directories", NAMES, churn)


def connections(run: Run) -> Iterator[Figure]:
    cluster = start_cluster(run)

    def churn(_: int) -> None:
        for _ in range(CONNECTIONS):
            shake_hands(cluster.master.rpc_port)

    yield measure(run, "master", cluster.master.pid, "connections", CONNECTIONS, churn)


def opened_files(run: Run) -> Iterator[Figure]:
    """Each round opens the empty files of a new namespace on a mount, and does some of the work of the row `soak`."""
    run.bucket.put_many(shared_objects())
    cluster = start_cluster(run)
    cluster.mount("data", f"s3://{run.bucket.name}/", run.bucket.server.endpoint)
    cluster.cli("fs", "mkdir", "/data/own")
    proxy = run.cleanup.enter_context(Proxy(run.bucket.server.port))
    serve(proxy, [Listed(f"{number:05}", size=0) for number in range(NAMES)])
    mount = run.cleanup.enter_context(Mount(cluster, root="/", lifetime=3600))
    workload = mixed(FuseClient(mount / "data"), "own")

    def churn(number: int) -> None:
        name = f"listed-{number}"
        cluster.mount(name, f"s3://{run.bucket.name}/", proxy.endpoint)
        assert [path.read_bytes() for path in (mount / name).iterdir()] == [b""] * NAMES
        cluster.cli("ns", "delete", name)
        for _ in range(MIXED_STEPS):
            next(workload)

    yield measure(run, "mount", mount.pid, "opens", NAMES, churn)


def start_cluster(run: Run) -> SplitCluster:
    return run.start(SplitCluster(run.directory / "cluster", LOWERED_BOUNDS))


def start_driver(run: Run, cluster: SplitCluster, write_type: str) -> Driver:
    driver = Driver.start(f"gfs://{cluster.address}", run.directory, f"--write-type={write_type}")
    return run.cleanup.enter_context(contextlib.closing(driver))


def measure(run: Run, process: str, pid: int, unit: str, per_round: int, churn: Callable[[int], None]) -> Figure:
    """Samples a process's memory after each round. Writes each sample to reports/soak-UNIT.csv at once."""
    rounds = max(3, run.scaled(ROUNDS))
    samples = []
    REPORTS.mkdir(parents=True, exist_ok=True)
    with open(REPORTS / f"soak-{unit}.csv", "w", buffering=1) as file:
        print(f"{unit},anonymous memory (MiB),threads", file=file)
        for number in range(1, rounds + 1):
            churn(number)
            samples.append(anonymous_bytes([pid]) / MIB)
            threads = len(os.listdir(f"/proc/{pid}/task"))
            print(f"{number * per_round},{samples[-1]:.1f},{threads}", file=file)
    levels = Levels.of(samples)
    what = f"{process} over {rounds * per_round:,} {unit}, anonymous memory (MiB)"
    measured = f"{levels.middle:.1f} in the middle third, {levels.last:.1f} in the last, {max(samples):.1f} at most"
    return Figure(what, measured, f"rise ≤ {TOLERANCE:.0%} or 2", levels.has_levelled_off(noise=2))
