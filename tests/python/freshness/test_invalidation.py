"""What a change in the bucket makes due, and what it leaves alone."""

import pytest

from freshness.support import names
from stores.listings import Listed, freeze, serve

CURRENT = "-Dgoosefs.user.file.metadata.sync.interval=0"


def exists(cluster, key, *options):
    return cluster.run("fs", "stat", f"/data/{key}", *options).returncode == 0


@pytest.mark.parametrize("policy", ["default", "never"])
@pytest.mark.parametrize("look", [("ls", "/data/out"), ("stat", "/data/out/_SUCCESS")], ids=lambda it: it[0])
def test_a_listing_from_before_the_marker_is_not_served(start_cluster, bucket, proxy, policy, look):
    cluster = start_cluster(flags=["--freshness", policy])
    bucket.put("out/day=1/a", b"x")
    assert names(cluster, "/data/out/day=1") == ["a"]
    bucket.put("out/day=1/b", b"x")
    bucket.put("out/_SUCCESS", b"")
    assert "_SUCCESS" in cluster.cli("fs", *look)
    with proxy.refuse():
        assert "denied access" in cluster.run("fs", "ls", "/data/out/day=1").stderr
    assert names(cluster, "/data/out/day=1") == ["a", "b"]


def test_an_old_marker_leaves_a_partition_available(cluster, proxy):
    with serve(proxy, [Listed("out/_SUCCESS"), Listed("out/day=1/a")]):
        assert names(cluster, "/data/out/day=1") == ["a"]
        assert names(cluster, "/data/out") == ["_SUCCESS", "day=1"]
    with proxy.refuse():
        assert names(cluster, "/data/out/day=1") == ["a"]


def test_a_marker_ends_the_remembered_absence_of_a_part(start_cluster, bucket):
    cluster = start_cluster({"goosefs.master.metadata.negative.cache.lifetime": "1h"})
    bucket.put("out/a", b"x")
    assert names(cluster, "/data/out") == ["a"]
    assert not exists(cluster, "out/b")
    bucket.put_many({"out/b": b"x", "out/_SUCCESS": b""})
    assert exists(cluster, "out/_SUCCESS")
    assert exists(cluster, "out/b")


def test_a_new_namespace_inherits_no_remembered_absence(start_cluster, bucket, proxy):
    cluster = start_cluster({"goosefs.master.metadata.negative.cache.lifetime": "1h"}, prefix="first")
    bucket.put("second/file", b"x")
    assert not exists(cluster, "file")
    cluster.cli("ns", "delete", "--force", "data")
    cluster.mount("data", f"s3://{bucket.name}/second", proxy.endpoint)
    assert exists(cluster, "file")


def test_a_new_directory_hides_no_object_that_listings_omit(cluster, bucket, proxy):
    with freeze(proxy, bucket):
        bucket.put("a/b/c", b"kept")
        assert cluster.run("fs", "mkdir", "-p", "/data/a/b/c").returncode != 0
    assert bucket.contents() == {"a/b/c": b"kept"}


def test_rewritten_files_take_one_listing_and_a_confirming_lookup_each(start_cluster, bucket, proxy):
    cluster = start_cluster(flags=["--freshness", "1h"])
    keys = [f"d/{number:02}" for number in range(60)]
    bucket.put_many(dict.fromkeys(keys, b"old"))
    assert len(names(cluster, "/data/d")) == len(keys)
    bucket.put_many(dict.fromkeys(keys, b"newer"))
    assert exists(cluster, keys[0], CURRENT)
    proxy.clear()
    fs = cluster.client()
    assert {fs.get_status(f"/data/{key}").length for key in keys} == {len(b"newer")}
    # Thirteen lookups lead to a listing. A listing may lag, so a lookup confirms each change that it shows.
    operations = [request.operation for request in proxy.requests()]
    assert operations == ["HeadObject"] * 13 + ["ListObjects"] + ["HeadObject"] * 46
    assert sorted(request.key for request in proxy.requests("HeadObject")) == keys[1:]
