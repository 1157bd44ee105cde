"""A reader that has seen another program's change by name also lists the changes that came before it."""

import pytest

from conftest import eventually
from freshness.readers import contents, put_files, start_readers

FLAGS = {"default": [], "duration": ["--freshness", "1h"], "read-only": ["--readonly"]}
FIRST_PART = {"part-0": b"old"}
ALL_PARTS = {"part-0": b"newer", "part-1": b"1", "part-2": b"2"}
MARKER = {"_SUCCESS": b""}


@pytest.fixture(params=FLAGS)
def policy(request):
    return request.param


@pytest.fixture
def cluster(start_cluster, policy):
    return start_cluster(flags=FLAGS[policy])


@pytest.fixture
def readers(cluster, connect, start_mount):
    return start_readers(cluster, connect, start_mount)


def look_up_in_store(cluster, path):
    """Makes the master recheck one name, as a copy or an uncached read does. Returns whether it exists."""
    return cluster.run("fs", "stat", f"/data/{path}", "-Dgoosefs.user.file.metadata.sync.interval=0").returncode == 0


@pytest.fixture
def publish_marker(cluster, bucket, policy):
    def publish(reader, directory):
        put_files(bucket, directory, MARKER)
        # Under a duration, the listing answers an ordinary lookup.
        if policy == "duration":
            assert look_up_in_store(cluster, f"{directory}/_SUCCESS")
        assert reader.exists(f"{directory}/_SUCCESS"), directory

    return publish


def test_a_reader_that_sees_a_new_marker_sees_all_parts(bucket, readers, publish_marker):
    for top in readers:
        put_files(bucket, top, FIRST_PART)
    for top, reader in readers.items():
        assert contents(reader, top) == FIRST_PART, top
        assert not reader.exists(f"{top}/_SUCCESS"), top
        put_files(bucket, top, ALL_PARTS)
        publish_marker(reader, top)
        assert contents(reader, top) == ALL_PARTS | MARKER, top


def test_a_marker_covers_the_partitions_below_it(bucket, readers, publish_marker):
    for top in readers:
        put_files(bucket, f"{top}/day=1/hour=0", FIRST_PART)
    for top, reader in readers.items():
        partitions = [f"{top}/day=1/hour=0", f"{top}/day=1/hour=1", f"{top}/day=2"]
        assert reader.list(top) == ["day=1"], top
        assert reader.list(f"{top}/day=1") == ["hour=0"], top
        assert contents(reader, partitions[0]) == FIRST_PART, top
        for partition in partitions:
            put_files(bucket, partition, ALL_PARTS)
        publish_marker(reader, top)
        assert contents(reader, partitions[0]) == ALL_PARTS, top
        assert reader.list(f"{top}/day=1") == ["hour=0", "hour=1"], top
        assert reader.list(top) == ["_SUCCESS", "day=1", "day=2"], top


def rewrite_in_a_later_second(bucket, key, content):
    before = bucket.head(key)["LastModified"]

    def is_later():
        bucket.put(key, content)
        return bucket.head(key)["LastModified"] > before

    eventually(is_later)


@pytest.mark.parametrize(("policy", "marker"), [("default", b""), ("default", b"manifest"), ("duration", b"")])
def test_a_rewritten_marker_reveals_the_new_parts(cluster, bucket, readers, marker):
    for top in readers:
        put_files(bucket, top, FIRST_PART | MARKER)
    for top, reader in readers.items():
        assert contents(reader, top) == FIRST_PART | MARKER, top
    for top, reader in readers.items():
        put_files(bucket, top, ALL_PARTS)
        rewrite_in_a_later_second(bucket, f"{top}/_SUCCESS", marker)
        assert look_up_in_store(cluster, f"{top}/_SUCCESS")
        assert contents(reader, top) == ALL_PARTS | {"_SUCCESS": marker}, top


def test_a_deleted_file_reveals_the_files_that_replace_it(cluster, bucket, readers):
    small = {"small-0": b"0", "small-1": b"1"}
    for top in readers:
        put_files(bucket, top, small)
    for top, reader in readers.items():
        assert contents(reader, top) == small, top
        bucket.put(f"{top}/compacted", b"01")
        for name in small:
            bucket.delete(f"{top}/{name}")
        assert not look_up_in_store(cluster, f"{top}/small-1")
        assert contents(reader, top) == {"compacted": b"01"}, top
