"""Many readers of one file, on four workers with limited bandwidth and default settings."""

import contextlib
import functools
import statistics
from collections.abc import Callable, Iterator

from bench import harness, network, official_reader
from bench.driver import MIB, Driver, content
from bench.growth import WORKER_BYTES_PER_SECOND, connect, start_cluster
from bench.harness import Figure, Run
from bench.split_cluster import SplitCluster

FILE_BYTES, READERS, WORKERS = 48 * MIB, 16, 4
# Enough to fill one worker's link, and too few for their file to gain copies.
BASELINE_READERS = 2
SPEEDUP_TARGET = 3.4


def native(run: Run, cluster: SplitCluster) -> Driver:
    return connect(run, cluster, READERS)


def official(run: Run, cluster: SplitCluster) -> Driver:
    return run.cleanup.enter_context(contextlib.closing(official_reader.start(cluster.address)))


def measure(start_readers: Callable[[Run, SplitCluster], Driver], run: Run) -> Iterator[Figure]:
    """The file starts cold and spreads during the first pass. Later passes alternate with a file that has one copy."""
    client, length = f"{start_readers.__name__} client", run.scaled(FILE_BYTES)
    if reason := network.why_limits_unavailable():
        yield Figure(f"{client}, hot file", f"skipped: {reason}")
        return
    links = network.LimitedNetwork(run.cleanup)
    cluster = start_cluster(run, "cluster")
    cluster.add_workers(WORKERS - 1)
    cluster.disable_short_circuit_reads()
    for worker in cluster.workers:
        links.limit(worker.rpc_port, WORKER_BYTES_PER_SECOND)
    for name in ("hot", "baseline"):
        run.bucket.put(f"{name}/0", content(0, length))
    cluster.mount("data", f"s3://{run.bucket.name}/", run.remote.endpoint)
    driver = start_readers(run, cluster)

    def rate(name: str, readers: int) -> float:
        return readers * length / driver.run("read", f"/data/{name}", 1, length, calls=readers, in_flight=readers)

    rate("baseline", 1)
    run.remote.take_traffic()
    first = rate("hot", READERS)
    rounds = [(rate("baseline", BASELINE_READERS), rate("hot", READERS)) for _ in range(run.rounds)]
    single, spread = (statistics.median(rates) for rates in zip(*rounds, strict=True))
    assert single <= 1.05 * WORKER_BYTES_PER_SECOND, "the baseline exceeds one worker's bandwidth"
    # Rounding hides the listings and other metadata.
    store_reads = round(run.remote.take_traffic().down_bytes / length, 2)

    # A baseline that falls short of the link must not inflate the ratios.
    one_worker = max(single, WORKER_BYTES_PER_SECOND)
    what, speedup = f"{client}, {READERS} readers of {length / MIB:.0f} MiB", spread / one_worker
    yield Figure(f"{client}, one worker's rate", f"{single / 1e6:.1f} MB/s")
    yield Figure(f"{what}, first pass, against one worker", f"{first / one_worker:.2f}×")
    target = f"≥ {SPEEDUP_TARGET}×"
    yield Figure(f"{what}, later passes, against one worker", f"{speedup:.2f}×", target, speedup >= SPEEDUP_TARGET)
    yield Figure(f"{what}, reads of the store", f"{store_reads:.2f}", "1", store_reads <= 1)


if __name__ == "__main__":
    harness.main({client.__name__: functools.partial(measure, client) for client in (native, official)})
