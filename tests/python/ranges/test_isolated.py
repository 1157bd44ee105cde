"""Reads of parts of cold files on each access path, judged by the bytes that the store sent.

Every test has its own cluster, because earlier waste would reduce the prefetch and hide a fault.
"""

import contextlib
import functools
import os
import random
import zlib

import pytest

from conftest import eventually
from fuse.mount import why_unavailable
from fuse.test_dense_reads import worker_metric
from package.staging import stage
from spark.gateway import Job, Jvm
from stores.s3 import Bucket

KIB = 1 << 10
MIB = 1 << 20
BLOCK = 64 * MIB
LENGTH = BLOCK + 24 * MIB
# Offsets and lengths. The last four reach or cross the end of the first block.
RANGES = [
    (0, 100),
    (0, 300 * KIB),
    (LENGTH - 8, 8),
    (3 * MIB - 1, 2 * MIB + 2),
    (5 * MIB + 7, 8 * MIB + 100),
    (BLOCK - 5 * MIB, 5 * MIB),
    (BLOCK - 1, 2),
    (BLOCK - MIB - 1, MIB + 2),
    (BLOCK - 7 * MIB - 9, 10 * MIB),
]


@pytest.fixture(scope="module")
def data():
    return (random.Random(0).randbytes(MIB + 1) * (LENGTH // MIB))[:LENGTH]


@pytest.fixture(scope="module")
def bucket(minio_server, data):
    bucket = Bucket(minio_server)
    bucket.put("large", data)
    bucket.put_many({f"parts/{number}": data[: 2 * MIB] for number in range(8)})
    return bucket


@pytest.fixture
def mount(cluster, start_mount):
    if reason := why_unavailable():
        pytest.skip(reason)
    return start_mount(cluster, "/")


@pytest.fixture
def package(cluster):
    stage()
    from goosefs_io import GooseFileSystem

    return GooseFileSystem(cluster.address)


@pytest.fixture
def sent_bytes(cluster, proxy):
    """Waits for the running fetches, and returns the bytes that the store has sent since the previous call."""

    def take():
        eventually(lambda: worker_metric(cluster, "active_fetches") == 0 and proxy.in_flight == 0, 60)
        total = sum(request.response_bytes for request in proxy.requests("GetObject"))
        proxy.clear()
        return total

    return take


@pytest.fixture
def check(cluster, data, sent_bytes):
    """Checks `crc32(offset, length)`, which reads /data/large. The cache forgets the file after each range."""

    def check(crc32, ranges=RANGES, allowed=lambda _: MIB):
        excessive = {}
        for offset, length in ranges:
            assert crc32(offset, length) == zlib.crc32(data[offset : offset + length])
            extra = sent_bytes() - length
            if not 0 <= extra <= allowed(length):
                excessive[offset, length] = extra
            cluster.cli("fs", "rm", "--goosefsOnly", "/data/large")
        assert excessive == {}

    return check


def get_range(s3, key, offset, length):
    return s3.get_object(Bucket="data", Key=key, Range=f"bytes={offset}-{offset + length - 1}")["Body"].read()


def test_an_isolated_range_through_the_gateway(s3, check):
    check(lambda offset, length: zlib.crc32(get_range(s3, "large", offset, length)))


@pytest.mark.parametrize(
    "length, is_widened",
    [(64 * KIB + 1, False), (32 * KIB + 1, False), (8, True), (32 * KIB - 1, True), (64 * KIB, True)],
)
def test_a_read_of_a_whole_footer_is_not_widened(s3, data, proxy, sent_bytes, length, is_widened):
    """The last case starts at a page, as the reads of a mount do."""
    assert get_range(s3, "large", LENGTH - length, length) == data[-length:]
    assert len(proxy.requests("GetObject")) == 1
    assert (sent_bytes() > length + 64 * KIB) == is_widened


def test_an_isolated_range_through_the_python_package(package, check):
    def after_seek(offset, length):
        with package.open("/data/large") as file:
            file.seek(offset)
            return zlib.crc32(file.read(length))

    check(after_seek)
    # This is `Reader::read_ranges` of the Rust client.
    check(lambda offset, length: zlib.crc32(package.cat_file("/data/large", offset, offset + length)), RANGES[-3:])


def test_an_isolated_range_through_the_official_client(cluster, check):
    check(lambda offset, length: zlib.crc32(cluster.client().read_range("/data/large", offset, length)))
    check(lambda offset, length: zlib.crc32(cluster.client().open_file("/data/large").read_at(offset, length)))


def test_an_isolated_range_through_the_jar(cluster, check, tmp_path):
    def crc32(offset, length, seeks):
        with job.open("large") as stream:
            return jvm.java.Reads.rangeCrc32(stream, offset, length, seeks)

    with contextlib.closing(Jvm(tmp_path, [])) as jvm:
        job = Job(jvm, f"gfs://{cluster.address}/data", {})
        check(functools.partial(crc32, seeks=True))
        check(functools.partial(crc32, seeks=False), RANGES[-3:])


def test_an_isolated_range_through_fs_head(cluster, check):
    def head(_, length):
        return zlib.crc32(cluster.cli("fs", "head", "-c", str(length), "/data/large", text=False))

    check(head, [(0, 100), (0, 9 * MIB + 1)])


def test_a_range_on_a_mount(mount, check):
    def crc32(offset, length, reads_footer=False):
        with open(mount / "data/large", "rb") as file:
            if reads_footer:
                os.pread(file.fileno(), 8, LENGTH - 8)
            return zlib.crc32(os.pread(file.fileno(), length, offset))

    check(crc32, [(0, 100), (LENGTH - 8, 8), (BLOCK - 1, 2), (9 * MIB + 5, 64 * KIB)])
    # The kernel reads up to 2 MiB ahead, and the worker prefetches as much as the kernel has read.
    check(crc32, [(9 * MIB + 5, MIB), (BLOCK - MIB - 1, MIB + 2)], lambda length: length + 5 * MIB)
    columns = [(4, 2 * MIB), (9 * MIB + 5, 4 * MIB + 100)]
    check(functools.partial(crc32, reads_footer=True), columns, lambda length: length + 5 * MIB)


def test_long_ranges_with_gaps_are_no_scan(package, data, sent_bytes):
    with package.open("/data/large") as file:
        for offset in (20 * MIB, 31 * MIB):
            file.seek(offset)
            assert file.read(5 * MIB) == data[offset : offset + 5 * MIB]
    assert sent_bytes() <= 11 * MIB


def test_a_repeated_query_fetches_nothing(cluster, data, sent_bytes):
    file = cluster.client().open_file("/data/large")
    column_bytes = 256 * KIB

    def query():
        for offset in (10 * MIB, 10 * MIB + column_bytes):
            assert file.read_at(offset, column_bytes) == data[offset : offset + column_bytes]
        return sent_bytes()

    assert [query() for _ in range(4)] == [MIB, 0, 0, 0]


def test_consecutive_ranges_are_prefetched(s3, proxy):
    for offset in (0, 9 * MIB):
        get_range(s3, "large", offset, 9 * MIB)
    eventually(lambda: sum(request.response_bytes for request in proxy.requests("GetObject")) > 26 * MIB, 60)


def test_footers_in_listing_order_prefetch_no_files(mount, sent_bytes):
    paths = sorted((mount / "data/parts").iterdir())
    for path in paths:
        with open(path, "rb") as file:
            os.pread(file.fileno(), 8, 2 * MIB - 8)
    assert sent_bytes() == len(paths) * 64 * KIB


def test_whole_files_in_listing_order_prefetch_the_next_one(mount, proxy):
    for path in sorted((mount / "data/parts").iterdir())[:4]:
        path.read_bytes()
    eventually(lambda: proxy.requests("GetObject", "parts/4"), 60)


def test_a_range_of_a_listed_object_takes_one_round_trip_and_is_current(s3, bucket, proxy):
    bucket.put_many({"listed/kept": b"abcdef", "listed/replaced": b"abcdef"})
    s3.list_objects_v2(Bucket="data", Prefix="listed/")
    assert proxy.in_one_round_trip(["GetObject", "HeadObject"], lambda: get_range(s3, "listed/kept", 2, 3)) == b"cde"
    bucket.put("listed/replaced", b"0123456789")
    assert get_range(s3, "listed/replaced", 2, 6) == b"234567"
