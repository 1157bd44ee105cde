"""Cold and partly cached reads on a mount. The store's side reads the same objects with boto3."""

import os
import random
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import extras
from bench.driver import content
from bench.harness import Run, timed
from bench.models import TENSOR_BYTES, TENSORS
from bench.peers.comparison import start_system
from bench.peers.results import Sample
from bench.peers.system import CacheConfig, Client, Work, new_path
from bench.peers.workloads import Sampler
from bench.quick.gateway import endpoint_of, uncached
from full_cache.data import UNPACKED, File
from full_cache.loaders import load, quota_in_files, upload_data_set
from full_cache.orders import shuffled
from full_cache.readers import MountPoint, Reader
from full_cache.workloads import WARM_UP_EPOCHS
from s3.gateway import read as read_object

MISS_BYTES = 256 << 10
# More misses in quick succession would start automatic warming.
MISSES = 12
MODEL = "model.safetensors"
# An epoch must last about two seconds for rolling warming to recognise it.
EPOCH_FILES = 800


def misses(client: Client) -> Sampler:
    """Reads the files of a listed directory one after the other, backwards, so that none is prefetched."""
    files = {f"{number:02}": content(number, MISS_BYTES) for number in reversed(range(MISSES))}
    s3 = None if client.mount else endpoint_of(client).client()

    def read(key: str) -> bytes:
        if s3:
            return bytes(s3.get_object(Bucket=client.bucket, Key=key)["Body"].read())
        return Path(f"{client.mount}/{key}").read_bytes()

    def sample() -> Sample:
        with uncached(client.system.run, files) as directory:
            if client.mount:
                os.listdir(client.mount / directory)

            def work() -> float:
                seconds, found = timed(lambda: {name: read(f"{directory}/{name}") for name in files})
                assert found == files, "wrong data"
                return seconds

            taken = client.measure(work, MISSES, clients=[os.getpid()])
        assert taken.store_read_bytes >= MISSES * MISS_BYTES, "some files were cached before they were read"
        return taken

    sample()
    return sample


def model(run: Run, _clients: list[Client]) -> Callable[[Client], Sampler]:
    """Loads the tensors in shuffled order with the safetensors library, which maps the file."""
    extras.install("safetensors")
    import numpy
    import safetensors.numpy

    tensors = {f"layer.{number}": content(number, TENSOR_BYTES) for number in range(run.scaled(TENSORS))}
    stored = safetensors.numpy.save({name: numpy.frombuffer(data, numpy.uint8) for name, data in tensors.items()})
    names = list(tensors)
    random.Random(0).shuffle(names)

    def load_model(path: Path) -> float:
        def read_tensors() -> dict[str, Any]:
            with safetensors.safe_open(path, "numpy") as opened:
                return {name: opened.get_tensor(name) for name in names}

        seconds, found = timed(read_tensors)
        assert all(found[name].tobytes() == data for name, data in tensors.items()), "wrong tensors"
        return seconds

    def download(client: Client, key: str) -> float:
        s3 = endpoint_of(client).client()
        target = run.directory / MODEL
        seconds, _ = timed(lambda: s3.download_file(client.bucket, key, str(target)))
        assert target.read_bytes() == stored, "wrong data"
        target.unlink()
        return seconds

    def sample(client: Client) -> Sample:
        with uncached(run, {MODEL: stored}) as directory:
            key = f"{directory}/{MODEL}"
            if not client.mount:
                return client.measure(lambda: download(client, key), clients=[os.getpid()])
            path = client.mount / key
            taken = client.measure(lambda: load_model(path), clients=[os.getpid()])
            # Later rounds must not have to evict it.
            path.unlink()
            return taken

    return lambda client: lambda: sample(client)


class Uncached(Reader):
    def __init__(self, client: Client) -> None:
        self._s3 = endpoint_of(client).client()
        self._bucket = client.bucket

    def checksum(self, file: File) -> int:
        return zlib.crc32(read_object(self._s3, file.key, self._bucket))


def large_epochs(run: Run, _clients: list[Client]) -> Callable[[Client], Sampler]:
    """Reads shuffled epochs as fast as four loaders can. Each build gets a new cluster that holds a third of them."""
    files = upload_data_set(run.bucket, new_path().removeprefix("/"), run.scaled(EPOCH_FILES), UNPACKED)
    cache = CacheConfig(quota_in_files(files, 1 / 3) * UNPACKED)

    def sampler(client: Client) -> Sampler:
        if client.mount:
            client = start_system(type(client.system), run, cache).client(Work.REMOTE_FUSE)
        reader = MountPoint(client.mount) if client.mount else Uncached(client)
        rng = random.Random(0)

        def epoch() -> float:
            return timed(lambda: load([reader], shuffled(rng, files), step_seconds=0))[0]

        for _ in range(WARM_UP_EPOCHS if client.mount else 0):
            epoch()
        return lambda: client.measure(epoch, clients=[os.getpid()])

    return sampler
