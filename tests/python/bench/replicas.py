"""Eight readers load one cold model at once from four workers. The store should send it only once."""

import concurrent.futures
import contextlib
import getpass
import json
import mmap
import random
import statistics
import struct
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.driver import MIB
from bench.harness import Figure, Run, timed
from bench.split_cluster import SplitCluster
from fuse.mount import Mount
from s3.gateway import Endpoint, proxy_process
from stores.s3 import Bucket

READERS = 8
WORKERS = 4
CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "1GB"}
KEY = "model.safetensors"
TENSORS = 64
TENSOR_BYTES = 6 * MIB
FETCHED_RATIO_MAX = 1.05

# Loads the model, and checks it against the given content.
Reader = Callable[[bytes], None]
StartReaders = Callable[[contextlib.ExitStack, SplitCluster], list[Reader]]


class Checksum:
    """A stream that keeps only the CRC-32 of its content."""

    def __init__(self) -> None:
        self.value = 0

    def write(self, data: bytes) -> None:
        self.value = zlib.crc32(data, self.value)


def safetensors_file(count: int) -> bytes:
    layout = {
        f"layer.{n}": {
            "dtype": "U8",
            "shape": [TENSOR_BYTES],
            "data_offsets": [n * TENSOR_BYTES, (n + 1) * TENSOR_BYTES],
        }
        for n in range(count)
    }
    header = json.dumps(layout).encode()
    tensors = (random.Random(number).randbytes(TENSOR_BYTES) for number in range(count))
    return b"".join([struct.pack("<Q", len(header)), header, *tensors])


def mapping_readers(cleanup: contextlib.ExitStack, cluster: SplitCluster) -> list[Reader]:
    """Each reader has its own mount, as on its own host. It reads the header, and then the tensors in its own order."""

    def reader(mount: Mount, seed: int) -> Reader:
        def read(model: bytes) -> None:
            with open(mount / KEY, "rb") as file:
                (header_bytes,) = struct.unpack("<Q", file.read(8))
                mapped = memoryview(mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ))
            starts = list(range(8 + header_bytes, len(model), TENSOR_BYTES))
            random.Random(seed).shuffle(starts)
            for start in starts:
                tensor = slice(start, start + TENSOR_BYTES)
                # Unlike a copy, a checksum releases the interpreter's lock while it waits for pages.
                assert zlib.crc32(mapped[tensor]) == zlib.crc32(memoryview(model)[tensor]), f"wrong bytes at {start}"

        return read

    return [reader(cleanup.enter_context(Mount(cluster)), seed) for seed in range(READERS)]


def downloading_readers(cleanup: contextlib.ExitStack, cluster: SplitCluster) -> list[Reader]:
    """Each reader is boto3's default parallel download through the gateway."""
    _, port = cleanup.enter_context(proxy_process(cluster, cluster.address))
    gateway = Endpoint.create_key(cluster.cli, port, getpass.getuser())

    def reader() -> Reader:
        client = gateway.client()

        def read(model: bytes) -> None:
            received = Checksum()
            client.download_fileobj("data", KEY, received)
            assert received.value == zlib.crc32(model), "the gateway returned other bytes than the object has"

        return read

    return [reader() for _ in range(READERS)]


def start_cluster(cleanup: contextlib.ExitStack, directory: Path, bucket: Bucket, endpoint: str) -> SplitCluster:
    """Starts workers that are read over TCP, as from other hosts."""
    cluster = cleanup.enter_context(contextlib.closing(SplitCluster(directory / "cluster", CACHE)))
    cluster.start().add_workers(WORKERS - 1)
    cluster.disable_short_circuit_reads()
    cluster.mount("data", f"s3://{bucket.name}/", endpoint)
    return cluster


def measure(run: Run, what: str, start_readers: StartReaders) -> Iterator[Figure]:
    model = safetensors_file(run.scaled(TENSORS))
    run.bucket.put(KEY, model)
    times = []
    ratios = []
    for _ in range(run.rounds):
        with contextlib.ExitStack() as cleanup:
            branch = run.branch(cleanup)
            cluster = start_cluster(cleanup, branch.directory, run.bucket, branch.remote.endpoint)
            times.append(read_together(start_readers(cleanup, cluster), model))
            ratios.append(branch.remote.take_traffic().down_bytes / len(model))
    what = f"{READERS} readers of one cold model {what}, {len(model) // MIB} MiB"
    worst = max(ratios)
    yield Figure(f"{what}: time until all have finished", f"{statistics.median(times):.2f} s")
    yield Figure(
        f"{what}: store bytes against its size, worst round",
        f"{worst:.3f}x",
        f"at most {FETCHED_RATIO_MAX}x",
        worst <= FETCHED_RATIO_MAX,
    )


def read_together(readers: list[Reader], model: bytes) -> float:
    """Returns the seconds until the last reader has finished."""
    with concurrent.futures.ThreadPoolExecutor(len(readers)) as pool:
        return timed(lambda: list(pool.map(lambda read: read(model), readers)))[0]


def on_mounts(run: Run) -> Iterator[Figure]:
    return measure(run, "on mounts", mapping_readers)


def through_gateway(run: Run) -> Iterator[Figure]:
    return measure(run, "through the gateway", downloading_readers)
