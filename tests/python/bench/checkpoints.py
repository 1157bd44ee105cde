"""Checkpoints written to a mount, beside boto3's default upload to the remote store."""

import collections
import functools
import os
import random
import statistics
from collections.abc import Iterator
from pathlib import Path

from bench import builds, harness
from bench.driver import MIB
from bench.fuse import CACHE, mount, skipped
from bench.harness import Figure, Run, timed
from conftest import eventually
from fuse.mount import why_unavailable
from stores.s3 import Bucket, s3_client

TENSORS = 64
TENSOR_BYTES = 6 * MIB

DIRECT = "boto3's upload"
LOCAL = "local disk"
THROUGH = "write-through"
THROUGH_RENAMED = "write-through with a rename"
ASYNC_RENAMED = "asynchronous with a rename"
ASYNC_STORED = "asynchronous, until it is in the store"
# The longest time allowed, as a multiple of the direct upload's.
RATIOS_MAX = {THROUGH: 1.2, ASYNC_RENAMED: 0.4}


def save(path: Path, tensors: list[bytes]) -> None:
    with open(path, "wb") as file:
        file.writelines(tensors)
        file.flush()
        os.fsync(file)


def save_and_rename(path: Path, tensors: list[bytes]) -> None:
    save(path.with_suffix(".tmp"), tensors)
    path.with_suffix(".tmp").rename(path)


def verify(bucket: Bucket, key: str, tensors: list[bytes]) -> None:
    assert bucket.keys() == [key], f"the store has {bucket.keys()}"
    assert bucket.get(key) == b"".join(tensors), f"{key} has other bytes than were written"


def checkpoint(run: Run) -> Iterator[Figure]:
    tensors = [random.Random(number).randbytes(TENSOR_BYTES) for number in range(run.scaled(TENSORS))]
    bucket, client = run.bucket, s3_client(run.remote.endpoint)
    through = mount(run, run.cluster(CACHE))
    asynchronous = mount(run, run.cluster(CACHE, ["--wPolicy", "ASYNC_THROUGH"]))
    seconds: dict[str, list[float]] = collections.defaultdict(list)

    def one_round(number: int) -> None:
        local = run.directory / "local.pt"
        seconds[LOCAL].append(timed(lambda: save(local, tensors))[0])
        seconds[DIRECT].append(timed(lambda: client.upload_file(str(local), bucket.name, local.name))[0])
        verify(bucket, local.name, tensors)
        bucket.delete(local.name)
        local.unlink()
        for name, write, path in [
            (THROUGH, save, through / f"plain-{number}.pt"),
            (THROUGH_RENAMED, save_and_rename, through / f"renamed-{number}.pt"),
            (ASYNC_RENAMED, save_and_rename, asynchronous / f"async-{number}.pt"),
        ]:
            os.sync()
            seconds[name].append(timed(functools.partial(write, path, tensors))[0])
            if name == ASYNC_RENAMED:
                waited = timed(lambda: eventually(bucket.keys, 120, "the background upload"))[0]
                seconds[ASYNC_STORED].append(seconds[name][-1] + waited)
            verify(bucket, path.name, tensors)
            path.unlink()

    for number in range(run.rounds):
        one_round(number)
    for name, times in seconds.items():
        what, median = f"checkpoint of {len(tensors) * TENSOR_BYTES // MIB} MiB, {name}", statistics.median(times)
        yield Figure(what, f"{median:.2f} s")
        if limit := RATIOS_MAX.get(name):
            ratio = median / statistics.median(seconds[DIRECT])
            yield Figure(f"{what}: time ratio", f"{ratio:.2f}×", f"≤ {limit}×", ratio <= limit)


if __name__ == "__main__":
    harness.main(
        {
            "checkpoint": skipped if why_unavailable() else checkpoint,
            "mount": skipped if why_unavailable() else functools.partial(builds.compare, builds.MOUNT),
            "jar": functools.partial(builds.compare, builds.JAR),
        }
    )
