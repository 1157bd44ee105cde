"""Listings of cold trees, the cost of rechecks, and small writes, on the standard remote store.

Each round has a new cluster. The baseline of a listing is one flat listing of the same keys with boto3. The `memory`
row lists computed keys without delay. The `warm` row reads cached files for five minutes, once. The `sparse` row
reads each file of many small directories once, after the default freshness has run out. The `tree` row does
that in random order on a mount, beside a copy whose freshness is `never`.
"""

import getpass
import io
import os
import random
import statistics
import tarfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bench import harness
from bench.driver import peak_bytes
from bench.harness import Figure, Run, Traffic, timed
from fuse.mount import Mount
from s3.gateway import MIB, Endpoint, local_port
from stores.cluster import Cluster
from stores.listings import Computed, serve
from stores.proxy import Proxy
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket

WARM_SECONDS = 300
WARM_DIRECTORIES = 20
# Reads alternate between the two namespaces in turns of this length, so that both see the same machine.
TURN_SECONDS = 0.25
DEFAULT_FRESHNESS_SECONDS = 60
TREE_READERS = [1, 8]
# The price of a LIST on S3, in GETs. A HEAD costs as much as a GET.
LIST_PRICE = 12.5


def count_keys(client: Any, bucket: str, prefix: str) -> int:
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
    return sum(page["KeyCount"] for page in pages)


def direct_seconds(run: Run, prefix: str, keys: int) -> float:
    client = Endpoint(run.remote.port, ACCESS_KEY, SECRET_KEY).client()
    count_keys(client, run.bucket.name, "none/")
    seconds, count = timed(lambda: count_keys(client, run.bucket.name, prefix))
    assert count == keys
    return seconds


def ratio_figure(what: str, pairs: list[tuple[float, float]], requests: int, limit: float) -> Figure:
    ours, direct = (statistics.median(times) for times in zip(*pairs, strict=True))
    measured = f"{ours:.2f} s against {direct:.2f} s: {ours / direct:.2f} times, {requests} store requests"
    return Figure(what, measured, f"{limit} times a direct, flat listing", ours <= limit * direct)


def price_figure(what: str, traffic: Traffic, reads: int) -> Figure:
    """Compares the store requests of warm reads with one GET per read. The data is cached, so all but HEADs list."""
    heads = traffic.requests.get("HEAD", 0)
    lists = traffic.total_requests - heads
    price = heads + LIST_PRICE * lists
    measured = f"{heads:,} HEAD and {lists:,} LIST for {reads:,} reads: {price / reads:.3f} times"
    return Figure(what, measured, "the price of direct reads", price <= reads)


def gateway(run: Run) -> Iterator[Figure]:
    partitions, pairs = run.scaled(900), []
    run.bucket.put_many({f"t/dt={day:03}/part-{part}": b"x" for day in range(partitions) for part in range(3)})
    for _ in range(run.rounds):
        cluster = run.cluster()
        client = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
        count_keys(client, "data", "none/")
        run.remote.take_traffic()
        seconds, count = timed(lambda client=client: count_keys(client, "data", "t/"))  # type: ignore[misc]
        assert count == 3 * partitions
        requests = run.remote.take_traffic().total_requests
        pairs.append((seconds, direct_seconds(run, "t/", count)))
    yield ratio_figure(f"cold recursive listing of {partitions} partitions, by the gateway", pairs, requests, 1.5)


def put_classes(run: Run, directories: int) -> int:
    """Stores a tree of small directories, and returns the number of its files."""
    objects = {f"t/class-{number:03}/{file}": b"x" for number in range(directories) for file in range(5)}
    run.bucket.put_many(objects)
    return len(objects)


def time_walk(mount: Mount, expected_files: int) -> float:
    seconds, count = timed(lambda: sum(len(files) for _, _, files in os.walk(mount / "t")))
    assert count == expected_files
    return seconds


def walk(run: Run) -> Iterator[Figure]:
    directories, pairs = run.scaled(400), []
    count = put_classes(run, directories)
    for _ in range(run.rounds):
        with Mount(run.cluster()) as mount:
            run.remote.take_traffic()
            seconds = time_walk(mount, count)
        requests = run.remote.take_traffic().total_requests
        pairs.append((seconds, direct_seconds(run, "t/", count)))
    yield ratio_figure(f"os.walk of {directories} cold directories on a mount", pairs, requests, 4)


def tar(run: Run) -> Iterator[Figure]:
    files, path = run.scaled(200), run.directory / "files.tar"
    for policy, limit in [("default", 3), ("10min", 1.1)]:
        with tarfile.open(path, "w") as archive:
            for number in range(files):
                member = tarfile.TarInfo(f"{policy}/file-{number}")
                member.size = 1000
                archive.addfile(member, io.BytesIO(bytes(member.size)))
        with Mount(run.cluster(flags=["--freshness", policy])) as mount:
            run.remote.take_traffic()
            seconds, _ = timed(lambda: mount.sh('tar -xf "$1"', path))
        each = run.remote.take_traffic().total_requests / files
        measured = f"{each:.2f} requests and {1000 * seconds / files:.0f} ms per file"
        yield Figure(f"tar -x of {files} files, freshness {policy}", measured, f"{limit} requests", each <= limit)


def warm(run: Run) -> Iterator[Figure]:
    keys = [f"d{number % WARM_DIRECTORIES:02}/{number:05}" for number in range(run.scaled(20_000))]
    other = Bucket(run.bucket.server)
    for bucket in [run.bucket, other]:
        bucket.put_many(dict.fromkeys(keys, bytes(1000)))
    cluster, rng = run.cluster(), random.Random(0)
    cluster.mount("never", f"s3://{other.name}/", run.remote.endpoint, "--freshness", "never")
    cluster.cli("fs", "distributedLoad", "/never")
    cluster.cli("fs", "distributedLoad", "/data")
    fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})
    latencies: dict[str, list[float]] = {"data": [], "never": []}
    run.remote.take_traffic()
    began, seconds = time.perf_counter(), run.scaled(WARM_SECONDS)
    while (start := time.perf_counter()) < began + seconds:
        name = "data" if int(start / TURN_SECONDS) % 2 else "never"
        fs.read_file(f"/{name}/{rng.choice(keys)}")
        latencies[name].append(time.perf_counter() - start)
    default, never = (statistics.quantiles(times, n=100)[98] for times in latencies.values())
    measured = f"{1000 * default:.2f} ms against {1000 * never:.2f} ms: {default / never:.2f} times"
    what = f"p99 of warm reads of {len(keys):,} files for {seconds} s, default freshness"
    yield Figure(what, measured, "1.2 times that of never", default <= 1.2 * never)
    traffic = run.remote.take_traffic()
    rate = traffic.total_requests / WARM_DIRECTORIES / (seconds / 60)
    yield Figure("store requests meanwhile", f"{rate:.2f} per directory and minute", "1", rate <= 1)
    yield price_figure("price of those requests", traffic, len(latencies["data"]))


def sparse(run: Run) -> Iterator[Figure]:
    directories = run.scaled(30)
    keys = [f"d{number:02}/{file}" for number in range(directories) for file in range(2)]
    run.bucket.put_many(dict.fromkeys(keys, bytes(1000)))
    cluster = run.cluster()
    cluster.cli("fs", "distributedLoad", "/data")
    fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})
    run.remote.take_traffic()
    time.sleep(DEFAULT_FRESHNESS_SECONDS + 1)
    for key in keys:
        fs.read_file(f"/data/{key}")
    # Include the requests that the last reads started in the background.
    time.sleep(1)
    what = f"price of reading {directories} warm directories of two files after a minute"
    yield price_figure(what, run.remote.take_traffic(), len(keys))


def tree(run: Run) -> Iterator[Figure]:
    keys = [f"class-{number // 5:04}/{number % 5}" for number in range(run.scaled(1500))]
    random.Random(0).shuffle(keys)
    cluster = run.cluster()
    for readers in TREE_READERS:
        for policy in ["default", "never"]:
            bucket = Bucket(run.bucket.server)
            bucket.put_many(dict.fromkeys(keys, bytes(1000)))
            cluster.mount(f"{policy}{readers}", f"s3://{bucket.name}/", run.remote.endpoint, "--freshness", policy)
            cluster.cli("fs", "distributedLoad", f"/{policy}{readers}")
    time.sleep(DEFAULT_FRESHNESS_SECONDS + 1)

    def epoch_seconds(policy: str, readers: int) -> float:
        with Mount(cluster, f"/{policy}{readers}") as mount, ThreadPoolExecutor(readers) as pool:
            return timed(lambda: list(pool.map(Path.read_bytes, [mount / key for key in keys])))[0]

    for readers in TREE_READERS:
        never = epoch_seconds("never", readers)
        run.remote.take_traffic()
        default = epoch_seconds("default", readers)
        each = run.remote.take_traffic().total_requests / len(keys)
        what = f"{len(keys):,} loaded files in directories of five after a minute, {readers} at a time"
        measured = f"{default:.2f} s against {never:.2f} s: {default / never:.2f} times"
        yield Figure(what, measured, "1.3 times that of never", default <= 1.3 * never)
        yield Figure(f"store requests, {readers} at a time", f"{each:.3f} per file", "0.05", each <= 0.05)


def memory(run: Run) -> Iterator[Figure]:
    """Lists computed keys without delay. The master's memory should level off while its database grows."""
    count, proxy = run.scaled(10_000_000), run.cleanup.enter_context(Proxy(run.bucket.server.port))
    serve(proxy, Computed(count, lambda number: f"{min(number * 10 // count, 1)}/{number // 500:05}/{number:08}"))
    cluster = run.start(Cluster(run.directory / "cluster"))
    cluster.mount("data", f"s3://{run.bucket.name}/", proxy.endpoint)
    assert cluster.process
    for top, listed in [("0", count // 10), ("1", count)]:
        command = cluster.spawn("fs", "loadMetadata", "-R", f"/data/{top}")
        seconds, (_, errors) = timed(command.communicate)
        assert command.returncode == 0, errors
        peak, requests = peak_bytes([cluster.process.pid]) / MIB, len(proxy.requests())
        yield Figure(f"after {listed:,} keys", f"peak memory {peak:.0f} MiB, {requests:,} requests, {seconds:.0f} s")


if __name__ == "__main__":
    harness.main(
        {"gateway": gateway, "walk": walk, "tar": tar, "warm": warm, "sparse": sparse, "tree": tree, "memory": memory}
    )
