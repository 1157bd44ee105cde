"""The prefetch of a safetensors model starts at its first tensor, and costs a reader of a part at most 128 MiB."""

import json
import os
import re
import struct
import sys
import zlib

import pytest

import extras
from conftest import eventually
from fuse.conftest import MIB, consistently, content
from fuse.test_dense_reads import CACHE, fetched_bytes, requested_bytes, worker_metric
from stores.s3 import Bucket

# moto is too slow for many ranges of a large object.
pytestmark = pytest.mark.minio

ALLOWANCE = 128 * MIB
# Longer than the 4 MiB of tensors that start the prefetch.
HEADER = 6 * MIB
MODEL = 176 * MIB
TENSOR = 4 * MIB
LAYERS = 64

READERS = {
    "header": "parts = []",
    "eighth of each tensor": "parts = [model.get_slice(name)[3:4] for name in model.keys()]",
    "eighth of the layers": "parts = [model.get_tensor(name) for name in model.keys()[24:32]]",
}
READ_PARTS = """
import safetensors, sys, zlib
with safetensors.safe_open(sys.argv[1], "numpy") as model:
    exec(sys.argv[2])
    print(len(model.keys()), [zlib.crc32(part) for part in parts])
"""


@pytest.fixture(scope="module")
def shared_bucket(minio_server):
    return Bucket(minio_server)


@pytest.fixture
def bucket(shared_bucket):
    return shared_bucket


@pytest.fixture(scope="module")
def model(shared_bucket):
    """The content of /data/model.safetensors."""
    header = json.dumps({"weights": {"dtype": "U8", "shape": [MODEL - HEADER], "data_offsets": [0, MODEL - HEADER]}})
    start = (struct.pack("<Q", HEADER - 8) + header.encode()).ljust(HEADER)
    data = start + content(MIB) * ((MODEL - HEADER) // MIB)
    shared_bucket.put("model.safetensors", data)
    return data


def read_backwards(file, model, start, size):
    """Reads one megabyte after another from the end of a range, so that no sequential prefetch starts."""
    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
    for offset in reversed(range(start, start + size, MIB)):
        is_equal = os.pread(file.fileno(), MIB, offset) == model[offset : offset + MIB]
        assert is_equal, f"wrong bytes at {offset}"


def is_far(request):
    """Returns whether a request starts well behind the header and the first tensor."""
    return int(re.match(r"bytes=(\d+)", request.headers["range"])[1]) >= HEADER + TENSOR + 6 * MIB


def test_the_first_tensor_starts_a_prefetch_of_limited_size(model, start_cluster, start_mount, proxy):
    cluster = start_cluster(CACHE)
    mount = start_mount(cluster)
    with open(mount / "model.safetensors", "rb") as file:
        read_backwards(file, model, 0, HEADER + TENSOR - MIB)
        consistently(lambda: not proxy.requests("GetObject", where=is_far))
        with proxy.hold("GetObject", where=is_far) as held:
            read_backwards(file, model, HEADER + TENSOR - MIB, MIB)
            held.wait(16)
        eventually(lambda: requested_bytes(proxy) >= ALLOWANCE, 60)
        eventually(lambda: worker_metric(cluster, "active_fetches") == 0)
    mount.wait_until_closed()
    # Some programs open the file once for each tensor.
    with open(mount / "model.safetensors", "rb") as file:
        read_backwards(file, model, MODEL - 2 * TENSOR, TENSOR)
        consistently(lambda: requested_bytes(proxy) <= ALLOWANCE + HEADER + 2 * TENSOR + 4 * MIB)


def test_dense_reads_continue_an_early_start(model, start_cluster, start_mount, proxy):
    with open(start_mount(start_cluster(CACHE)) / "model.safetensors", "rb") as file:
        for mib in [120, 20, 160, 60]:
            read_backwards(file, model, mib * MIB, TENSOR)
        eventually(lambda: requested_bytes(proxy) >= MODEL, 60)


def test_a_model_of_over_half_the_cache_gets_no_early_start(model, start_cluster, start_mount, proxy):
    cluster = start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "340MB"})
    with open(start_mount(cluster) / "model.safetensors", "rb") as file:
        read_backwards(file, model, 0, HEADER + TENSOR)
        consistently(lambda: not proxy.requests("GetObject", where=is_far))


@pytest.fixture(scope="module")
def layers(shared_bucket):
    """The tensors of /data/layers.safetensors. Under the name layers.gguf, only the early start is missing."""
    extras.install("safetensors")
    import numpy
    import safetensors.numpy

    arrays = [numpy.frombuffer(content(6 * MIB, n), numpy.uint8).reshape(8, -1) for n in range(LAYERS)]
    data = safetensors.numpy.save({f"layer.{n:02}": array for n, array in enumerate(arrays)})
    for name in ["layers.safetensors", "layers.gguf"]:
        shared_bucket.put(name, data)
    return arrays


@pytest.mark.full
@pytest.mark.parametrize("reader", READERS)
def test_bytes_that_safetensors_fetches_for_a_part_of_a_model(reader, layers, start_cluster, start_mount, proxy):
    parts = {
        "header": [],
        "eighth of each tensor": [layer[3:4] for layer in layers],
        "eighth of the layers": layers[24:32],
    }[reader]

    def store_bytes(name):
        cluster = start_cluster(CACHE)
        mount = start_mount(cluster)
        output = mount.sh('"$@"', sys.executable, "-c", READ_PARTS, name, READERS[reader])
        assert output == f"{LAYERS} {[zlib.crc32(part) for part in parts]}\n"
        fetched_bytes(cluster, mount)
        return requested_bytes(proxy, lambda request: request.key == name)

    without = store_bytes("layers.gguf")
    early = store_bytes("layers.safetensors")
    print(f"{reader}: {early / MIB:.1f} MiB, and {without / MIB:.1f} MiB without an early start")
    assert 0 < early <= without + (ALLOWANCE if parts else 0)
