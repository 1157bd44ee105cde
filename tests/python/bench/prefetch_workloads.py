"""The workloads of the part `prefetch`. Each function fills the bucket, and returns the work for an empty cluster."""

import contextlib
import dataclasses
import functools
import getpass
import random
import zlib
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bench import columns, freshness, fuse, models, s3
from bench.driver import MIB, content
from bench.harness import Run, timed
from bench.reads import put_file
from s3.gateway import Endpoint, local_port
from spark.gateway import Job, Jvm
from stores.cluster import Cluster
from stores.s3 import ACCESS_KEY, SECRET_KEY

KIB = 1 << 10
# One warm scan is too short to time.
WARM_PASSES = 4


@dataclasses.dataclass(frozen=True)
class Phase:
    """A timed part of a workload. It is charged with the store's traffic since the previous phase."""

    what: str
    seconds: float


Workload = Callable[[Run, Cluster], Iterator[Phase]]


def official_stream(run: Run) -> Workload:
    expected = models.checksums(models.put_model(run, tensors=20))

    def work(_: Run, cluster: Cluster) -> Iterator[Phase]:
        seconds, found = models.read_streamed(cluster)
        assert found == expected, "wrong tensors"
        yield Phase("cold stream of the official client", seconds)

    return work


def mapped_model(run: Run) -> Workload:
    expected = models.checksums(models.put_model(run, tensors=32))

    def work(branch: Run, cluster: Cluster) -> Iterator[Phase]:
        seconds, found = models.read_mapped(branch, cluster, seed=0)
        assert found == expected, "wrong tensors"
        yield Phase("cold mapped model", seconds)

    return work


def time_ranges(client: Any, key: str, data: bytes, ranges: Sequence[slice]) -> float:
    """Returns the seconds that the official client takes to open a file and make positioned reads."""

    def read() -> None:
        with contextlib.closing(client.open_file(f"/data/{key}")) as file:
            for part in ranges:
                assert file.read_at(part.start, part.stop - part.start) == data[part], f"wrong bytes at {part.start}"

    return timed(read)[0]


def positioned_reads(run: Run) -> Workload:
    """Reads a column of 4 MiB from each row group of 16 MiB in pages, and then the header of each record of 1 MiB."""
    data = content(0, run.scaled(4) * 16 * MIB)
    page_bytes = 64 * KIB
    column = range(4 * MIB, 8 * MIB, page_bytes)
    offsets = {
        "adjacent": [group + page for group in range(0, len(data), 16 * MIB) for page in column],
        "strided": list(range(0, len(data), MIB)),
    }
    run.bucket.put_many(dict.fromkeys(offsets, data))

    def work(_: Run, cluster: Cluster) -> Iterator[Phase]:
        client = cluster.client()
        for key, starts in offsets.items():
            ranges = [slice(start, start + page_bytes) for start in starts]
            yield Phase(f"cold {key} reads of the official client", time_ranges(client, key, data, ranges))

    return work


def footers(run: Run) -> Workload:
    """Reads the last 8 bytes of each listed file, and then a footer that is longer than a piece, as in a wide table."""
    data = content(0, 16_000_000)
    keys = [f"table/{number}" for number in range(run.scaled(16))]
    run.bucket.put_many(dict.fromkeys(keys, data))
    footer_end = len(data) - 8
    ranges = [slice(footer_end, len(data)), slice(footer_end - 128 * KIB, footer_end)]

    def work(_: Run, cluster: Cluster) -> Iterator[Phase]:
        client = cluster.client()
        client.list_status("/data/table")
        yield Phase("cold footers by the official client", sum(time_ranges(client, key, data, ranges) for key in keys))

    return work


def time_scan(path: Path, data: bytes) -> float:
    """Returns the seconds to read a file that is not in the kernel's cache, with the buffer size of `cat`."""

    def scan() -> None:
        offset = 0
        for chunk in fuse.chunks(path, 128 * KIB):
            assert data.startswith(chunk, offset), f"wrong bytes at {offset}"
            offset += len(chunk)
        assert offset == len(data), f"the file ends at {offset}"

    fuse.drop_pages(path)
    return timed(scan)[0]


def mount_scans(run: Run) -> Workload:
    data = put_file(run, 192)

    def work(branch: Run, cluster: Cluster) -> Iterator[Phase]:
        path = fuse.mount(branch, cluster) / "files/0"
        yield Phase("cold scan on a mount", time_scan(path, data))
        cluster.cli("fs", "load", "/data/files/0")
        yield Phase("warm scans on a mount", sum(time_scan(path, data) for _ in range(WARM_PASSES)))

    return work


def long_scan(run: Run) -> Workload:
    """Reads eight blocks, so that the reader changes workers several times."""
    data = put_file(run, 512)

    def work(branch: Run, cluster: Cluster) -> Iterator[Phase]:
        yield Phase("cold scan across workers", time_scan(fuse.mount(branch, cluster) / "files/0", data))

    return work


def hadoop_scans(run: Run) -> Workload:
    data = put_file(run, 128)
    expected = zlib.crc32(data)
    warm_up = data[: 8 * MIB]
    run.bucket.put("warm-up", warm_up)

    def work(branch: Run, cluster: Cluster) -> Iterator[Phase]:
        options = [f"-Djava.io.tmpdir={branch.directory}"]
        jvm = branch.cleanup.enter_context(contextlib.closing(Jvm(branch.directory, [], options)))
        job = Job(jvm, f"gfs://{cluster.address}/data", {})

        def scan(key: str, checksum: int) -> float:
            with job.open(key) as stream:
                seconds, found = timed(lambda: jvm.java.Reads.scanCrc32(stream))
            assert found == checksum, f"wrong bytes in {key}"
            return seconds

        scan("warm-up", zlib.crc32(warm_up))
        branch.remote.take_traffic()
        yield Phase("cold scan through the JAR", scan("files/0", expected))
        cluster.cli("fs", "load", "/data/files/0")
        yield Phase("warm scans through the JAR", sum(scan("files/0", expected) for _ in range(WARM_PASSES)))

    return work


def tar(run: Run) -> Workload:
    files = fuse.samples(run.scaled(500), 16 * KIB, per_directory=100)
    run.bucket.put_many(files)

    def work(branch: Run, cluster: Cluster) -> Iterator[Phase]:
        yield Phase(f"tar -c of {len(files)} cold files", fuse.time_tar(branch, cluster, files))

    return work


def first_epoch(run: Run) -> Workload:
    loaders = 4
    files = fuse.samples(run.scaled(800), 16 * KIB, per_directory=100)
    run.bucket.put_many(files)
    order = [(name, zlib.crc32(data)) for name, data in files.items()]
    random.Random(0).shuffle(order)
    shares = [order[number::loaders] for number in range(loaders)]

    def work(branch: Run, cluster: Cluster) -> Iterator[Phase]:
        load = functools.partial(fuse.load_files, fuse.mount(branch, cluster).path)
        with ThreadPoolExecutor(loaders) as pool:
            seconds = timed(lambda: list(pool.map(load, shares)))[0]
        yield Phase(f"first shuffled epoch of {len(files)} files", seconds)

    return work


def small_gets(run: Run) -> Workload:
    objects = fuse.samples(run.scaled(40), 4 * KIB)
    run.bucket.put_many(objects)

    def work(_: Run, cluster: Cluster) -> Iterator[Phase]:
        gateway = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser())
        yield Phase(f"{len(objects)} cold GETs of 4 KiB", s3.time_gets(gateway, "data", objects))

    return work


def parquet_columns(run: Run) -> Workload:
    table = columns.SMALL
    expected = columns.store_table(run, table)
    # The first scan loads pyarrow's modules.
    store = Endpoint(run.bucket.server.port, ACCESS_KEY, SECRET_KEY)
    columns.time_scan(columns.s3_filesystem(store), run.bucket.name, expected)

    def work(_: Run, cluster: Cluster) -> Iterator[Phase]:
        yield Phase(f"{table.name}, gateway", columns.time_scan(columns.gateway(cluster), "data", expected))

    return work


def walk(run: Run) -> Workload:
    directories = run.scaled(100)
    files = freshness.put_classes(run, directories)

    def work(branch: Run, cluster: Cluster) -> Iterator[Phase]:
        seconds = freshness.time_walk(fuse.mount(branch, cluster), files)
        yield Phase(f"os.walk of {directories} cold directories", seconds)

    return work
