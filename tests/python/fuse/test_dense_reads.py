"""A large file that is read densely out of order is fetched in parallel, and one that is read sparsely is not."""

import errno
import io
import json
import math
import os
import random
import re
import sys
import zlib

import pyarrow
import pyarrow.parquet
import pytest

import extras
from conftest import eventually, get
from fleet.conftest import start_fleet  # noqa: F401
from fuse.conftest import MIB, consistently, content, fails
from fuse.mount import Mount
from security.conftest import start_secured  # noqa: F401
from stores.s3 import Bucket

# moto is too slow for many ranges of a large object.
pytestmark = pytest.mark.minio

# A tensor needs 4 MiB to count as a large extent. This size also makes it straddle the prefetched ranges of 4 MiB.
TENSOR = 9 * MIB // 2
TENSORS = 25
# Enough tensors for the pattern to be detected. They leave a gap in the middle of the file.
FIRST = [3, 23, 1, 21]
# The gap has one range more than the 16 that a mount requests at a time.
GAP = range(24 * MIB, 92 * MIB)
CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "1GB"}
# One boundary between the model's blocks is in the gap, and the other in tensor 21.
THREE_BLOCKS = CACHE | {"goosefs.user.block.size.bytes.default": "48MB"}
ONE_CONNECTION = {"goosefs.worker.ufs.read.parallelism": 1}
COLUMN_CHUNK = 5 * MIB
ROW_GROUPS = 5

LOAD_TENSORS = """
import json, random, safetensors, zlib
with safetensors.safe_open("model", "numpy") as model:
    names = random.Random(0).sample(model.keys(), len(model.keys()))
    print(json.dumps({name: zlib.crc32(model.get_tensor(name)) for name in names}))
"""
# The footer comes from an earlier open, as in a query engine that plans first.
SCAN_COLUMN = """
import pyarrow.parquet as parquet, sys, zlib
metadata = parquet.read_metadata("table")
table = parquet.ParquetFile("table", metadata=metadata, memory_map=sys.argv[1] == "mapped")
print([zlib.crc32(table.read_row_group(group, ["c2"])[0].to_numpy()) for group in (2, 0, 4, 1, 3)])
"""


@pytest.fixture(scope="module")
def weights():
    return content(TENSORS * TENSOR)


@pytest.fixture(scope="module")
def shared_bucket(minio_server):
    return Bucket(minio_server)


@pytest.fixture(scope="module")
def model(shared_bucket, weights):
    """The content of /data/model."""
    shared_bucket.put("model", weights)
    return weights


@pytest.fixture(scope="module")
def large_model(shared_bucket):
    """The content of /data/large. In a smaller file, random reads are closer together, and so fetch more."""
    data = content(144 * MIB)
    shared_bucket.put("large", data)
    return data


@pytest.fixture(scope="module")
def column(shared_bucket):
    """The content of each column of /data/table."""
    data = content(ROW_GROUPS * COLUMN_CHUNK)
    array = pyarrow.Array.from_buffers(pyarrow.int64(), len(data) // 8, [None, pyarrow.py_buffer(data)])
    table = pyarrow.table({f"c{number}": array for number in range(10)})
    stored = io.BytesIO()
    pyarrow.parquet.write_table(table, stored, COLUMN_CHUNK // 8, use_dictionary=False, compression="none")
    shared_bucket.put("table", stored.getvalue())
    return data


@pytest.fixture
def bucket(request, minio_server, proxy):
    """The shared bucket, which a test cannot change, if the test takes one of its objects. Otherwise a new one."""
    if "shared_bucket" not in request.fixturenames:
        return Bucket(minio_server)
    proxy.refuse(where=lambda it: it.method not in ("GET", "HEAD"))
    return request.getfixturevalue("shared_bucket")


def read_tensors(file, model, numbers):
    """Reads the second half of each tensor first, so that no sequential prefetch reaches the gap."""
    half = TENSOR // 2
    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
    for start in (number * TENSOR + offset for number in numbers for offset in (half, 0)):
        is_equal = os.pread(file.fileno(), half, start) == model[start : start + half]
        assert is_equal, f"wrong bytes at {start}"


def is_in_gap(request):
    return int(re.match(r"bytes=(\d+)", request.headers["range"])[1]) in GAP


def requested_bytes(proxy, where=None):
    return sum(request.response_bytes for request in proxy.requests("GetObject", where=where))


def worker_metric(cluster, name):
    page = eventually(lambda: get(cluster.ports["worker_web"], "/metrics/prometheus"))
    return int(re.search(rf"^goosefs_worker_{name}(?:_total)? (\d+)$", page, re.MULTILINE)[1])


def fetched_bytes(cluster, mount):
    """Waits until the reader is gone and its fetches have ended, and returns the bytes received from the store."""
    mount.wait_until_closed()
    eventually(lambda: worker_metric(cluster, "active_fetches") == 0)
    return worker_metric(cluster, "fetch_bytes")


def check_parallel_load(mount, model, proxy):
    with open(mount / "model", "rb") as file:
        with proxy.hold("GetObject", where=is_in_gap) as held:
            read_tensors(file, model, FIRST)
            held.wait(16)
        eventually(lambda: requested_bytes(proxy, is_in_gap) >= len(GAP), 60)
        read_tensors(file, model, random.Random(0).sample(range(TENSORS), TENSORS))
    assert requested_bytes(proxy, is_in_gap) == len(GAP)


def test_shuffled_tensors_are_fetched_in_parallel_and_once(model, start_cluster, start_mount, proxy):
    check_parallel_load(start_mount(start_cluster(THREE_BLOCKS)), model, proxy)


def test_small_tensors_of_a_model_file_are_fetched_in_parallel(weights, bucket, start_cluster, start_mount, proxy):
    bucket.put("model.safetensors", weights)
    starts = [start for start in range(MIB, len(weights), 2 * MIB) if start not in GAP]
    mount = start_mount(start_cluster(THREE_BLOCKS))
    with open(mount / "model.safetensors", "rb") as file, proxy.hold("GetObject", where=is_in_gap) as held:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        for start in random.Random(0).sample(starts, 20):
            assert zlib.crc32(os.pread(file.fileno(), MIB, start)) == zlib.crc32(weights[start : start + MIB])
        held.wait(16)


def test_each_worker_prefetches_its_own_blocks(weights, start_fleet, start_mount, proxy, tmp_path):  # noqa: F811
    fleet = start_fleet(3)
    (tmp_path / "model").write_bytes(weights)
    settings = {"goosefs.user.block.size.bytes.default": "8MB", "goosefs.user.file.writetype.default": "THROUGH"}
    fleet.run("fs", "copyFromLocal", tmp_path / "model", "/data/model", settings=settings)
    check_parallel_load(start_mount(fleet), weights, proxy)
    counts = [len(fleet.blocks(worker)) for worker in range(3)]
    assert max(counts) < sum(counts) == math.ceil(len(weights) / (8 * MIB))


def test_the_prefetch_works_over_tls(model, bucket, start_secured, proxy):  # noqa: F811
    cluster = start_secured(THREE_BLOCKS)
    cluster.mount("data", f"s3://{bucket.name}/", proxy.endpoint)
    with Mount(cluster, site=cluster.admin.site.path) as mount:
        check_parallel_load(mount, model, proxy)


def test_servers_of_release_0_2_serve_the_reader_on_demand(model, start_cluster, start_mount, second_binary):
    cluster = start_cluster(CACHE, binary=second_binary)
    cluster.binary = os.environ["GOOSEFS_BIN"]
    with open(start_mount(cluster) / "model", "rb") as file:
        read_tensors(file, model, [*FIRST, 10, 7, 15])


@pytest.mark.full
def test_safetensors_loads_tiny_and_huge_tensors_with_large_requests(bucket, start_cluster, start_mount, proxy):
    extras.install("safetensors")
    import numpy
    import safetensors.numpy

    sizes = [48 * MIB] + [4096, 6 * MIB] * 32
    tensors = {f"{n:02}": numpy.frombuffer(content(size, n), numpy.uint8) for n, size in enumerate(sizes)}
    bucket.put("model", safetensors.numpy.save(tensors))
    cluster = start_cluster(CACHE)
    mount = start_mount(cluster)
    loaded = json.loads(mount.sh('"$@"', sys.executable, "-c", LOAD_TENSORS))
    assert loaded == {name: zlib.crc32(tensor) for name, tensor in tensors.items()}
    assert fetched_bytes(cluster, mount) < 1.05 * sum(sizes)
    assert len(proxy.requests("GetObject")) < sum(sizes) / (1.75 * MIB)


def test_closing_the_file_cancels_the_prefetch(model, start_cluster, start_mount, proxy):
    cluster = start_cluster(THREE_BLOCKS)
    mount = start_mount(cluster)
    with proxy.hold("GetObject", where=is_in_gap) as held:
        with open(mount / "model", "rb") as file:
            read_tensors(file, model, FIRST)
            held.wait(16)
        assert fetched_bytes(cluster, mount) <= len(model) - len(GAP)
    consistently(lambda: len(proxy.requests("GetObject", where=is_in_gap)) == 16)


def test_an_overwrite_during_the_prefetch_never_mixes_versions(weights, bucket, start_cluster, start_mount, proxy):
    bucket.put("model", weights)
    mount = start_mount(start_cluster(THREE_BLOCKS))
    newer = weights[::-1]
    with open(mount / "model", "rb") as file:
        with proxy.hold("GetObject", where=is_in_gap) as held:
            read_tensors(file, weights, FIRST)
            held.wait(16)
            bucket.put("model", newer)
        with fails(errno.ESTALE):
            read_tensors(file, weights, [10])
    with open(mount / "model", "rb") as file:
        read_tensors(file, newer, [*FIRST, *range(TENSORS)])


def test_the_prefetch_resumes_after_failed_fetches(model, start_cluster, start_mount, proxy):
    cluster = start_cluster(THREE_BLOCKS)
    with open(start_mount(cluster) / "model", "rb") as file:
        with proxy.refuse("GetObject", where=is_in_gap) as refused:
            read_tensors(file, model, FIRST)
            refused.wait()
            eventually(lambda: worker_metric(cluster, "active_fetches") == 0)
        read_tensors(file, model, [24, 22, 2, 0])
        eventually(lambda: requested_bytes(proxy, lambda it: is_in_gap(it) and it.status == 206) >= len(GAP), 60)


def test_a_restart_during_the_prefetch_does_not_fail_the_reader(model, start_cluster, start_mount, proxy):
    cluster = start_cluster(THREE_BLOCKS)
    with open(start_mount(cluster) / "model", "rb") as file:
        with proxy.hold("GetObject", where=is_in_gap) as held:
            read_tensors(file, model, FIRST)
            held.wait(16)
            cluster.restart()
        read_tensors(file, model, range(TENSORS))


@pytest.mark.parametrize("rule", ["read type", "path list", "size limit", "parallelism"])
def test_rules_of_the_cache_prevent_the_prefetch(rule, model, start_cluster, start_mount, proxy, tmp_path):
    settings = {"size limit": {"goosefs.worker.read.cache.file.size.max": "1MB"}, "parallelism": ONE_CONNECTION}
    cluster = start_cluster(THREE_BLOCKS | settings.get(rule, {}))
    if rule == "path list":
        (tmp_path / "paths").write_text("/data/other\n")
        cluster.cli("ns", "cacheRestrict", "--apply", tmp_path / "paths")
    mount = start_mount(cluster, options="goosefs.user.file.readtype.default=NO_CACHE" if rule == "read type" else "")
    with open(mount / "model", "rb") as file:
        read_tensors(file, model, FIRST)
        consistently(lambda: not proxy.requests("GetObject", where=is_in_gap))


@pytest.mark.parametrize("how", ["read", "mapped"])
def test_a_parquet_scan_fetches_only_around_its_column(how, column, start_cluster, start_mount):
    cluster = start_cluster(CACHE)
    mount = start_mount(cluster)
    scanned = json.loads(mount.sh('"$@"', sys.executable, "-c", SCAN_COLUMN, how))
    chunks = [column[group * COLUMN_CHUNK : (group + 1) * COLUMN_CHUNK] for group in (2, 0, 4, 1, 3)]
    assert scanned == [zlib.crc32(chunk) for chunk in chunks]
    # The column has 25 of 250 MiB. The manual allows each chunk its length again, and 5 MiB more.
    assert fetched_bytes(cluster, mount) <= ROW_GROUPS * (2 * COLUMN_CHUNK + 5 * MIB)


@pytest.mark.parametrize(
    ("reads", "mib_max"),
    [
        pytest.param([(page * 4096, 4096) for page in random.Random(0).sample(range(36_000), 60)], 7, id="random"),
        pytest.param([(piece << 16, 1 << 16) for piece in range(768, 896)], 40, id="split"),
    ],
)
def test_sparse_reads_fetch_only_around_their_ranges(reads, mib_max, large_model, start_cluster, start_mount):
    cluster = start_cluster(CACHE)
    mount = start_mount(cluster)
    with open(mount / "large", "rb") as file:
        for start, size in reads:
            assert os.pread(file.fileno(), size, start) == large_model[start : start + size]
    assert fetched_bytes(cluster, mount) <= mib_max * MIB
