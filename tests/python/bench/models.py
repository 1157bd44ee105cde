"""Cold loads of a model file: by one reader, beside boto3's default download, and by several at once."""

import contextlib
import mmap
import random
import statistics
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from bench import harness, replicas
from bench.driver import MIB
from bench.harness import Figure, Run, timed
from fuse.mount import Mount, why_unavailable
from stores.cluster import Cluster
from stores.s3 import s3_client

CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "2GB"}
TENSORS = 64
TENSOR_BYTES = 6 * MIB
RATIO_MAX = 1.1

# Loads the model, given the round's number. Returns the seconds and each tensor's checksum.
Loader = Callable[[Run, int], tuple[float, list[int]]]


def checksums(model: bytes | mmap.mmap) -> list[int]:
    return [zlib.crc32(model[start : start + TENSOR_BYTES]) for start in range(0, len(model), TENSOR_BYTES)]


def put_model(run: Run, tensors: int) -> bytes:
    model = b"".join(random.Random(number).randbytes(TENSOR_BYTES) for number in range(run.scaled(tensors)))
    run.bucket.put("model", model)
    return model


def load_mapped(run: Run, seed: int) -> tuple[float, list[int]]:
    return read_mapped(run, run.cluster(CACHE), seed)


def touch_tensors(path: Path, tensor_bytes: int, seed: int) -> mmap.mmap:
    """Maps a file, and reads its tensors in shuffled order."""
    with open(path, "rb") as file:
        model = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
    starts = list(range(0, len(model), tensor_bytes))
    random.Random(seed).shuffle(starts)
    for start in starts:
        model.seek(start)
        model.read(tensor_bytes)
    return model


def read_mapped(run: Run, cluster: Cluster, seed: int) -> tuple[float, list[int]]:
    mount = run.cleanup.enter_context(Mount(cluster))
    seconds, model = timed(lambda: run.cleanup.enter_context(touch_tensors(mount / "model", TENSOR_BYTES, seed)))
    return seconds, checksums(model)


def read_official(cluster: Cluster) -> tuple[float, list[int]]:
    client = cluster.client()
    seconds, model = timed(lambda: client.read_file("/data/model"))
    return seconds, checksums(model)


def load_official(run: Run, _: int) -> tuple[float, list[int]]:
    return read_official(run.cluster(CACHE))


def load_official_warm(run: Run, _: int) -> tuple[float, list[int]]:
    cluster = run.cluster(CACHE)
    cluster.cli("fs", "distributedLoad", "/data/model")
    return read_official(cluster)


def load_streamed(run: Run, _: int) -> tuple[float, list[int]]:
    return read_streamed(run.cluster(CACHE))


def read_streamed(cluster: Cluster) -> tuple[float, list[int]]:
    client = cluster.client()

    def read_tensors() -> list[int]:
        with contextlib.closing(client.open_file("/data/model")) as file:
            return [zlib.crc32(tensor) for tensor in iter(lambda: file.read(TENSOR_BYTES), b"")]

    return timed(read_tensors)


def load_by_job(run: Run, _: int) -> tuple[float, list[int]]:
    cluster = run.cluster(CACHE)
    seconds = timed(lambda: cluster.cli("fs", "distributedLoad", "/data/model"))[0]
    assert cluster.client().get_status("/data/model").in_goose_fs_percentage == 100
    return seconds, read_official(cluster)[1]


def download(run: Run, _: int) -> tuple[float, list[int]]:
    client, target = s3_client(run.remote.endpoint), run.directory / "model"
    seconds = timed(lambda: client.download_file(run.bucket.name, "model", str(target)))[0]
    return seconds, checksums(target.read_bytes())


def against_download(run: Run, what: str, load: Loader, load_warm: Loader | None = None) -> Iterator[Figure]:
    model = put_model(run, TENSORS)
    expected = checksums(model)

    def measure(loader: Loader, number: int) -> tuple[float, int]:
        with contextlib.ExitStack() as cleanup:
            branch = run.branch(cleanup)
            seconds, found = loader(branch, number)
            assert found == expected, f"{loader.__name__} returned other bytes than the object has"
            return seconds, branch.remote.take_traffic().down_bytes

    rounds = [(*measure(load, number), measure(download, number)[0]) for number in range(run.rounds)]
    ours, fetched_bytes, direct = (statistics.median(column) for column in zip(*rounds, strict=True))
    what = f"{what}, {len(model) // MIB} MiB"
    yield Figure(what, f"{ours:.2f} s")
    yield Figure(f"{what}: boto3's download", f"{direct:.2f} s")
    yield Figure(f"{what}: time ratio", f"{ours / direct:.2f}x", f"at most {RATIO_MAX}x", ours <= RATIO_MAX * direct)
    yield Figure(f"{what}: bytes fetched per byte read", f"{fetched_bytes / len(model):.2f}")
    if load_warm:
        # The client's own copies take this long, however fast the worker fetches.
        warm = statistics.median(measure(load_warm, number)[0] for number in range(run.rounds))
        yield Figure(f"{what}: the same read from the cache", f"{warm:.2f} s")


def mapped(run: Run) -> Iterator[Figure]:
    if reason := why_unavailable():
        raise SystemExit(f"cannot mount: {reason}")
    return against_download(run, "cold mapped model", load_mapped)


def official(run: Run) -> Iterator[Figure]:
    return against_download(run, "cold read by the official Python client", load_official, load_official_warm)


def streamed(run: Run) -> Iterator[Figure]:
    return against_download(run, "cold stream of the official Python client", load_streamed)


def job(run: Run) -> Iterator[Figure]:
    return against_download(run, "load job", load_by_job)


if __name__ == "__main__":
    one_reader = {"mapped": mapped, "official": official, "streamed": streamed, "job": job}
    harness.main(one_reader | {"eight-mounts": replicas.on_mounts, "eight-gateway": replicas.through_gateway})
