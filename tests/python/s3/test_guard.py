"""A user who was served an outdated version does not delete the current one unawares."""

import pytest

from launcher import eventually
from s3.gateway import fails, read
from s3.test_deletes import delete

pytestmark = pytest.mark.shared_cluster


def read_outdated(s3, bucket, key):
    bucket.put(key, b"old")
    read(s3, key)
    bucket.put(key, b"newer")
    assert read(s3, key) == b"old"


@pytest.mark.parametrize("freshness", ["default", "never"])
def test_a_download_and_delete_keeps_a_newer_object(start_cluster, connect, bucket, freshness):
    cluster = start_cluster(flags=["--freshness", freshness])
    s3 = connect(cluster).client()
    bucket.put_many({"a": b"", "z": b""})
    read_outdated(s3, bucket, "f")
    with fails("PreconditionFailed"):
        s3.delete_object(Bucket="data", Key="f")
    assert read(connect(cluster, "ann").client(), "f") == b"newer"
    cluster.cli("fs", "rm", "--goosefsOnly", "/data/f")
    assert delete(s3, ["a", "f", "z"]) == {"f": "PreconditionFailed"}
    assert bucket.contents() == {"f": b"newer"}
    assert read(s3, "f") == b"newer"
    assert delete(s3, ["f"]) == {}
    assert bucket.keys() == []


@pytest.mark.full
def test_a_download_that_outlasts_the_freshness_period_is_guarded(start_cluster, connect, bucket):
    s3 = connect(start_cluster(flags=["--freshness", "5s"])).client()
    old = bytes(32 << 20)
    s3.put_object(Bucket="data", Key="f", Body=old)
    bucket.put("f", b"newer")
    body = s3.get_object(Bucket="data", Key="f")["Body"]
    eventually(lambda: s3.head_object(Bucket="data", Key="f")["ContentLength"] != len(old), what="the recheck")
    assert body.read() == old
    with fails("PreconditionFailed"):
        s3.delete_object(Bucket="data", Key="f")


def test_writes_moves_and_other_users_are_not_refused(cluster, connect, s3, bucket):
    cluster.cli("fs", "chmod", "777", "/data")
    for key in ["written", "moved", "other"]:
        read_outdated(s3, bucket, key)
    s3.put_object(Bucket="data", Key="written", Body=b"ours")
    s3.copy_object(Bucket="data", Key="target", CopySource="data/moved")
    assert delete(s3, ["written", "moved"]) == delete(connect(cluster, "ann").client(), ["other"]) == {}
    assert bucket.contents() == {"target": b"newer"}


@pytest.mark.parametrize(("freshness", "lookups"), [("default", 1), ("strict", 0)])
def test_the_guard_costs_one_lookup_for_a_recently_read_key(start_cluster, connect, bucket, proxy, freshness, lookups):
    s3 = connect(start_cluster(flags=["--freshness", freshness])).client()
    bucket.put_many({"read": b"1", "unread": b"1"})
    read(s3, "read")
    proxy.clear()
    assert delete(s3, ["read", "unread"]) == {}
    assert [it.operation for it in proxy.requests()] == ["HeadObject"] * lookups + ["DeleteObjects"]


def test_a_read_does_not_guard_the_same_key_of_a_later_namespace(cluster, s3, bucket, proxy):
    bucket.put_many({"f": b"first", "later/f": b"second"})
    read(s3, "f")
    cluster.cli("ns", "delete", "data")
    cluster.mount("data", f"s3://{bucket.name}/later/", proxy.endpoint)
    assert delete(s3, ["f"]) == {}
    assert bucket.keys() == ["f"]
