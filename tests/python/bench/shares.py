"""A namespace with a bandwidth limit, and an unlimited one on the same worker.

Eight readers fetch 30 seconds' worth of the limit: from the cache in the `clients` row, and from the standard remote
store in the `store` row. A second process reads cached files of the other namespace over TCP, so that it competes for
the worker. Its baseline is the mean of its rates just before and just after. Each row runs once.
"""

import functools
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from bench import harness
from bench.driver import MIB, Driver, content
from bench.harness import Figure, Run
from launcher import eventually, get
from stores.cluster import Cluster

LIMITED_SECONDS = 30
BASELINE_SECONDS = 6
FILE_BYTES = 4 * MIB
WARM_FILES = 16
READERS = 8


def start_driver(run: Run, cluster: Cluster) -> Driver:
    environment = {"GOOSEFS_USER_SHORT_CIRCUIT_ENABLED": "false"}
    driver = Driver.start(f"gfs://{cluster.address}", run.directory, environment=environment)
    run.cleanup.callback(driver.close)
    return driver


def neighbour_rate(driver: Driver, is_over: Callable[[], bool]) -> float:
    """Reads the unlimited files until `is_over()`, and returns the MiB per second."""
    times: list[float] = []
    while not times or not is_over():
        times.append(driver.run("read", "/other", WARM_FILES, FILE_BYTES, in_flight=READERS))
    return len(times) * WARM_FILES * FILE_BYTES / MIB / sum(times)


def baseline_rate(run: Run, driver: Driver) -> float:
    deadline = time.monotonic() + run.scaled(BASELINE_SECONDS)
    return neighbour_rate(driver, lambda: time.monotonic() >= deadline)


def worker_metrics(cluster: Cluster) -> str:
    return get(cluster.ports["worker_web"], "/metrics/prometheus") or ""


def measure(run: Run, kind: str, limit_mib: int) -> Iterator[Figure]:
    is_warm = kind == "bandwidth"
    calls = run.scaled(LIMITED_SECONDS) * limit_mib * MIB // FILE_BYTES
    files = WARM_FILES if is_warm else calls
    for number in range(files):
        run.bucket.put(str(number), content(number, FILE_BYTES))
    cluster = run.cluster()
    limited = start_driver(run, cluster)
    limited.run("read" if is_warm else "stat", "/data", files, FILE_BYTES, in_flight=READERS)
    neighbour = start_driver(run, cluster)
    neighbour.run("mkdir", "/other")
    neighbour.run("write", "/other", WARM_FILES, FILE_BYTES)
    cluster.cli("limit", "set", "--ns", "data", f"--{kind}", limit_mib * MIB)
    eventually(lambda: "goosefs_worker_rate_limits 1\n" in worker_metrics(cluster))

    before = baseline_rate(run, neighbour)
    with ThreadPoolExecutor() as pool:
        reading = pool.submit(limited.run, "read", "/data", files, FILE_BYTES, calls=calls, in_flight=READERS)
        beside = neighbour_rate(neighbour, reading.done)
    alone = (before + baseline_rate(run, neighbour)) / 2
    assert "goosefs_worker_lent_blocks_total 0\n" in worker_metrics(cluster), "a reader bypassed the worker"

    rate = calls * FILE_BYTES / MIB / reading.result()
    measured = f"{rate:.1f} MiB/s over {reading.result():.1f} s: {rate / limit_mib:.1%} of {limit_mib} MiB/s"
    yield Figure(f"namespace limited by --{kind}", measured, "within 10%", abs(rate / limit_mib - 1) <= 0.1)
    measured = f"{beside:,.0f} MiB/s against {alone:,.0f} MiB/s alone: {beside / alone:.1%}"
    yield Figure(f"other namespace beside --{kind}", measured, "90%", beside >= 0.9 * alone)


ROWS = {
    "clients": functools.partial(measure, kind="bandwidth", limit_mib=50),
    "store": functools.partial(measure, kind="store-bandwidth", limit_mib=10),
}

if __name__ == "__main__":
    harness.main(ROWS)
