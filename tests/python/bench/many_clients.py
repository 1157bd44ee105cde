"""Many clients of one leader and one gateway, at default settings.

In `connections`, the load generator keeps 99 connections busy, and this process times the calls of one more. The idle
connections speak HTTP/2, and need a hard limit of 20,000 open files. In `downloads`, boto3 does not retry.
"""

import concurrent.futures
import contextlib
import getpass
import statistics
import threading
import time
from collections.abc import Iterator

from bench.driver import MIB, Driver, content
from bench.harness import Figure, Run, main, timed
from bench.python import connect, warm_cluster
from conftest import eventually
from fleet.crowd import failed_downloads, idle_connections, leader_calls
from s3.gateway import Endpoint, proxy_process

IDLE_CONNECTIONS = 15_000
BUSY_CONNECTIONS = 100
# This covers one period of the server's check of each idle connection.
SAMPLE_SECONDS = 5
DOWNLOADS = 64
# Enough ranges for all ten threads of a download.
DOWNLOAD_BYTES = 96 * MIB
SMALL_FILES = 2048
SMALL_BYTES = 16 << 10


def connections(run: Run) -> Iterator[Figure]:
    cluster = warm_cluster(run, {"0": content(0, 1)})
    fs = connect(cluster)
    others = BUSY_CONNECTIONS - 1
    driver = Driver.start(f"gfs://{cluster.address}", run.directory, f"--clients={others}")
    run.cleanup.enter_context(contextlib.closing(driver))

    def keep_busy(done: threading.Event) -> None:
        while not done.is_set():
            driver.run("stat", "/data", 1, 1, calls=run.scaled(20_000), in_flight=others)

    def p99_seconds() -> float:
        done = threading.Event()
        samples = []
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            load = pool.submit(keep_busy, done)
            end = time.monotonic() + run.scaled(SAMPLE_SECONDS)
            try:
                while time.monotonic() < end:
                    samples.append(timed(lambda: fs.info("/data/0"))[0])
            finally:
                done.set()
            load.result()
        return statistics.quantiles(samples, n=100)[-1]

    count = run.scaled(IDLE_CONNECTIONS)
    alone = []
    crowded = []
    refusals = 0
    for _ in range(run.rounds):
        # This opens the busy connections, and lets the server close the idle ones of the previous round.
        driver.run("stat", "/data", 1, 1, calls=run.scaled(50_000), in_flight=others)
        alone.append(p99_seconds())
        with idle_connections(cluster.ports["rpc"], count) as refused:
            refusals += refused
            crowded.append(p99_seconds())
    yield Figure(f"refusals among {count:,} idle connections", str(refusals), "none", refusals == 0)
    yield Figure(f"p99 of {BUSY_CONNECTIONS} busy connections alone", f"{statistics.median(alone) * 1000:.2f} ms")
    ratio = statistics.median(crowded) / statistics.median(alone)
    yield Figure("p99 beside the idle connections", f"{ratio:.2f}×", "at most 2×", ratio <= 2)


def downloads(run: Run) -> Iterator[Figure]:
    data = content(0, DOWNLOAD_BYTES)
    cluster = warm_cluster(run, {"0": data})
    _, port = run.cleanup.enter_context(proxy_process(cluster, cluster.address))
    gateway = Endpoint.create_key(cluster.cli, port, getpass.getuser())
    count = run.scaled(DOWNLOADS)
    errors = failed_downloads([gateway.client() for _ in range(count)], "0", data)
    measured = f"{len(errors)}, such as {errors[0]}" if errors else "0"
    yield Figure(f"failures among {count} parallel boto3 downloads", measured, "none", not errors)


def calls(run: Run) -> Iterator[Figure]:
    count = run.scaled(SMALL_FILES)
    objects = {str(number): content(number, SMALL_BYTES) for number in range(2 * count)}
    run.bucket.put_many(objects)
    cluster = run.cluster()
    # A load leaves the permissions of its user in the worker's cache.
    cluster.cli("fs", "distributedLoad", "/data", user="loader")
    eventually(lambda: cluster.cli("fs", "ls", "/data").count("100%") == len(objects))
    fs = connect(cluster)
    fs.info("/data")
    files = [(f"/data/{name}", data) for name, data in objects.items()]

    def singly() -> None:
        assert all(fs.cat_file(path) == data for path, data in files[:count]), "wrong bytes"

    def in_batches() -> None:
        assert fs.cat([path for path, _ in files[count:]]) == dict(files[count:]), "wrong bytes"

    for name, work, target in [("one at a time", singly, 1), ("in batches", in_batches, 0.05)]:
        per_file = leader_calls(cluster, work).total() / count
        yield Figure(f"leader calls per warm file, {name}", f"{per_file:.3f}", f"at most {target}", per_file <= target)


if __name__ == "__main__":
    main({"connections": connections, "downloads": downloads, "calls": calls})
