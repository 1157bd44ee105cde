"""Namespaces over a metadata-accelerated COS bucket."""

import pytest

from chdfs.conftest import BUCKET, read_tree, write_tree
from conftest import eventually
from freshness.support import INTERVAL, known, start_sync
from stores import conformance

TREE = {"t/_SUCCESS": b"", "t/k=a%3Ab/part 数据": b"1", "t/x/y/z": b"22", "t/x-y": b"333"}


@pytest.fixture
def cluster(start_local, bucket, files):
    write_tree(files, TREE)
    cluster = start_local({INTERVAL: "200ms"})
    cluster.cli("ns", "create", "data", BUCKET, *bucket.flags)
    return cluster


@pytest.mark.full
@pytest.mark.parametrize("conflict", [(409, "FileAlreadyExists"), (500, "InternalError")], ids=["409", "500"])
def test_an_accelerated_bucket_conforms(bucket, files, conflict):
    bucket.rename_conflict = conflict
    assert conformance.capabilities(BUCKET, *bucket.flags) == {"directories", "rename", "etags", "conditionalRead"}
    assert list(files.iterdir()) == []


def test_a_directory_is_renamed_with_one_request_even_after_a_restart(cluster, bucket, files):
    cluster.cli("fs", "ls", "-R", "/data")
    cluster.restart()
    bucket.log.clear()
    cluster.cli("fs", "mv", "/data/t", "/data/u")
    assert [request for request in bucket.log if request[0] not in ("GET", "HEAD")] == [("PUT", "u", {"rename"})]
    assert read_tree(files) == {f"u{name[1:]}": content for name, content in TREE.items()}
    assert cluster.cli("fs", "cat", "/data/u/x/y/z") == "22"


def test_a_rename_moves_exactly_the_named_entry(cluster, files):
    write_tree(files, {"n/a%20b": b"1", "n/a b": b"2", "n/t=00%3A00/f": b"3", "n/数据 ": b"4"})
    for source, target in [("a%20b", "first"), ("t=00%3A00", "second"), ("数据 ", "third")]:
        cluster.cli("fs", "mv", f"/data/n/{source}", f"/data/n/{target}")
    assert read_tree(files / "n") == {"first": b"1", "a b": b"2", "second/f": b"3", "third": b"4"}


def test_active_sync_and_deletes_reach_every_level(cluster, files):
    start_sync(cluster, "/data")
    assert known(cluster)["t/x/y/z"] == 2
    write_tree(files, {"t/x/y/deep/new": b"4444"})
    eventually(lambda: known(cluster).get("t/x/y/deep/new") == 4)
    cluster.cli("fs", "rm", "-R", "/data/t")
    assert list(files.iterdir()) == []


def test_a_bucket_that_cannot_be_detected_is_not_taken_for_an_ordinary_one(start_local, bucket, files):
    write_tree(files, TREE)
    bucket.allows_head_bucket = False
    cluster, create = start_local(), ["ns", "create", "data", BUCKET, *bucket.flags]
    setting = "goosefs.underfs.cos.metadata.acceleration=true"
    assert setting in cluster.run(*create).stderr
    cluster.cli(*create, f"--attribute={setting}")
    cluster.cli("fs", "rm", "-R", "-U", "/data/t")
    assert list(files.iterdir()) == []
