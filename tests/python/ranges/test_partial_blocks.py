"""Short-circuit reads of blocks that are only partly cached, as those of columnar files are."""

import contextlib
import os
import random
import zlib

import pytest

from conftest import eventually
from fuse.mount import why_unavailable
from fuse.test_dense_reads import worker_metric
from ranges import test_isolated
from ranges.test_isolated import MIB, get_range
from spark.gateway import Job, Jvm

# moto is too slow for many ranges of a large object.
pytestmark = pytest.mark.minio

sent_bytes = test_isolated.sent_bytes

LENGTH = 24 * MIB
DATA = (random.Random(0).randbytes(MIB + 1) * (LENGTH // MIB))[:LENGTH]
# The offsets and lengths of three columns. The gateway streams the last one, because it ends with the file.
COLUMNS = [(MIB + 7, 3 * MIB + 100), (11 * MIB - 1, MIB + 2), (LENGTH - MIB - 9, MIB + 9)]


@pytest.fixture(autouse=True)
def table(bucket):
    bucket.put("table", DATA)


def bytes_through_worker(cluster, work):
    before = worker_metric(cluster, "read_bytes")
    work()
    return worker_metric(cluster, "read_bytes") - before


def check_columns(s3):
    for offset, length in COLUMNS:
        assert get_range(s3, "table", offset, length) == DATA[offset : offset + length]


def lease_columns(cluster, s3):
    """Reads the columns until the gateway has forgotten their misses, and takes them by short circuit."""
    eventually(lambda: bytes_through_worker(cluster, lambda: check_columns(s3)) == 0, 60)


def wait_until_idle(cluster):
    eventually(lambda: worker_metric(cluster, "active_reads") + worker_metric(cluster, "active_fetches") == 0, 60)


def check_head(cluster, length):
    """Reads the start of the file in a new process, which remembers no refused lease."""
    assert cluster.cli("fs", "head", "-c", length, "/data/table", text=False) == DATA[:length]
    wait_until_idle(cluster)


def test_cached_columns_bypass_the_worker_and_missing_pieces_reach_it(cluster, s3, sent_bytes):
    check_columns(s3)
    assert sent_bytes() < LENGTH / 2
    lease_columns(cluster, s3)
    assert sent_bytes() == 0
    # These ranges are cached at their start, at their end, and in their middle.
    for offset, length in [(3 * MIB, 3 * MIB), (0, 2 * MIB), (9 * MIB, 5 * MIB)]:
        assert get_range(s3, "table", offset, length) == DATA[offset : offset + length]
        assert sent_bytes() > 0


def test_damage_in_a_leased_partial_block_is_repaired(cluster, s3, sent_bytes):
    lease_columns(cluster, s3)
    sent_bytes()
    [block] = [path for path in (cluster.directory / "cache/blocks").glob("*/*") if path.stat().st_size > MIB]
    with open(block, "r+b") as file:
        os.pwrite(file.fileno(), b"damage", 3 * MIB)
    check_columns(s3)
    assert worker_metric(cluster, "damaged_pieces") == 1
    assert sent_bytes() == 64 << 10
    lease_columns(cluster, s3)


def test_an_outside_overwrite_is_not_hidden_by_a_lease(cluster, s3, bucket):
    lease_columns(cluster, s3)
    newer = DATA[::-1]
    bucket.put("table", newer)
    # The first range is cached only in part, so its fetch finds the new object.
    for offset, length in [(3 * MIB, 3 * MIB), *COLUMNS]:
        assert get_range(s3, "table", offset, length) == newer[offset : offset + length]


@pytest.mark.full
def test_leased_columns_stay_correct_in_a_full_cache_and_leave_it_when_freed(start_cluster, connect, bucket, proxy):
    cluster = start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "40MB"})
    s3 = connect(cluster).client()
    lease_columns(cluster, s3)
    for number in range(3):
        bucket.put(f"other{number}", DATA)
        cluster.cli("fs", "load", f"/data/other{number}")
        check_columns(s3)
    lease_columns(cluster, s3)
    proxy.clear()
    cluster.cli("fs", "free", "/data/table")

    def is_fetched_again():
        check_columns(s3)
        return proxy.requests("GetObject", "table")

    eventually(is_fetched_again, 60)


@pytest.mark.skipif(os.geteuid() != 0 or bool(why_unavailable()), reason="needs root and FUSE")
def test_a_partial_block_gets_no_passthrough(cluster, start_mount):
    check_head(cluster, 2 * MIB)
    mount = start_mount(cluster, options="ro,passthrough")
    assert (mount / "table").read_bytes() == DATA
    assert mount.metric("passthrough_opens_total") == 0


@pytest.mark.parametrize("reader", ["mount", pytest.param("jar", marks=pytest.mark.full)])
def test_a_scan_fetches_each_missing_byte_once_in_large_requests(
    cluster, proxy, sent_bytes, start_mount, tmp_path, reader
):
    def scan_on_a_mount():
        with open(mount / "table", "rb") as file:
            return zlib.crc32(b"".join(iter(lambda: file.read(128 << 10), b"")))

    def scan_through_the_jar():
        with job.open("table") as stream:
            return jvm.java.Reads.scanCrc32(stream)

    with contextlib.ExitStack() as stack:
        if reader == "jar":
            jvm = stack.enter_context(contextlib.closing(Jvm(tmp_path, [])))
            job = Job(jvm, f"gfs://{cluster.address}/data", {})
        elif reason := why_unavailable():
            pytest.skip(reason)
        else:
            mount = start_mount(cluster)
        scan = scan_through_the_jar if reader == "jar" else scan_on_a_mount
        for cached_length in (0, LENGTH // 2):
            if cached_length:
                cluster.cli("fs", "rm", "--goosefsOnly", "/data/table")
                check_head(cluster, cached_length)
            missing_bytes = LENGTH - sent_bytes()
            assert scan() == zlib.crc32(DATA)
            wait_until_idle(cluster)
            request_count = len(proxy.requests("GetObject"))
            assert sent_bytes() == missing_bytes
            # The JAR reads chunks of 1 MiB, and a mount's stream ranges of 4 MiB. Both begin with smaller reads.
            assert request_count <= missing_bytes // (MIB if reader == "jar" else 4 * MIB) + 4


@pytest.mark.parametrize("older", ["client", "worker"])
def test_partial_blocks_are_read_through_the_worker_if_one_side_is_older(start_cluster, sixth_binary, older):
    new_binary = os.environ.get("GOOSEFS_BIN", "goosefs")
    cluster = start_cluster(binary=sixth_binary if older == "worker" else new_binary)
    cluster.binary = sixth_binary if older == "client" else new_binary
    check_head(cluster, 2 * MIB)
    assert bytes_through_worker(cluster, lambda: check_head(cluster, 2 * MIB)) == 2 * MIB
    assert worker_metric(cluster, "lent_blocks") == 0
    cluster.cli("fs", "load", "/data/table")
    assert bytes_through_worker(cluster, lambda: check_head(cluster, 2 * MIB)) == 0
