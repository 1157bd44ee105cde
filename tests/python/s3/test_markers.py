"""Directory markers, and the directories that keys imply."""

import pytest

from s3.gateway import fails, listed, restart

pytestmark = pytest.mark.shared_cluster

MODE = {"mode": "16877", "uid": "1000"}


def put(s3, *keys):
    for key in keys:
        s3.put_object(Bucket="data", Key=key)


def delete(s3, *keys):
    for key in keys:
        s3.delete_object(Bucket="data", Key=key)


def metadata(s3, key):
    return s3.head_object(Bucket="data", Key=key)["Metadata"]


@pytest.fixture(params=["bucket", "never", "cache", "local"])
def anywhere(request, start_cluster, start_local, connect):
    """A cluster and its client, for each way in which the bucket `data` can keep markers."""
    flags = {"bucket": [], "never": ["--freshness", "never"], "cache": ["--wPolicy", "MUST_CACHE"]}
    cluster = start_local() if request.param == "local" else start_cluster(flags=flags[request.param])
    s3 = connect(cluster).client()
    if request.param == "local":
        s3.create_bucket(Bucket="data")
    return cluster, s3


@pytest.mark.parametrize("is_listed", [False, True])
def test_only_the_named_key_is_deleted(s3, cluster, bucket, is_listed):
    markers = ["inbox/", "inbox/today/"]
    bucket.put_many(dict.fromkeys([*markers, "inbox/today/job", "implied/deep/job"], b""))
    if is_listed:
        assert listed(s3)[0] == bucket.keys()
    delete(s3, "inbox/today/job", "implied/deep/job", "inbox/today", "inbox")
    assert "implied" not in cluster.cli("fs", "ls", "/data")
    assert listed(s3)[0] == bucket.keys() == markers
    delete(s3, "inbox/")
    assert listed(s3)[0] == bucket.keys() == ["inbox/today/"]
    delete(s3, "inbox/today/")
    assert (listed(s3, Delimiter="/"), bucket.keys()) == (([], []), [])


@pytest.mark.own_cluster
def test_a_marker_is_a_key_of_its_own(anywhere):
    cluster, s3 = anywhere
    put(s3, "a/b/", "a/b/c/k", "late/k", "late/", "plain/k")
    for _restarted in range(2):
        assert listed(s3, MaxKeys=1)[0] == ["a/b/", "a/b/c/k", "late/", "late/k", "plain/k"]
        assert listed(s3, Prefix="a/b/", Delimiter="/") == (["a/b/"], ["a/b/c/"])
        assert metadata(s3, "a/b/") == metadata(s3, "late/") == {}
        for key in ["a/", "a/b/c/", "plain/"]:
            with fails("404"):
                metadata(s3, key)
        s3 = restart(cluster)
    delete(s3, "a/b/c/k", "late/", "plain/k")
    assert listed(s3)[0] == ["a/b/", "late/k"]
    delete(s3, "a/b/", "late/k")
    assert listed(s3, Delimiter="/") == ([], [])
    put(s3, "a", "late", "plain")


@pytest.mark.own_cluster
def test_a_marker_keeps_its_metadata(anywhere):
    cluster, s3 = anywhere
    at = {"Bucket": "data", "Key": "d/"}
    s3.put_object(**at, Metadata=MODE, ContentType="a/b")
    put(s3, "d/k")
    s3 = restart(cluster)
    assert (metadata(s3, "d/"), s3.head_object(**at)["ContentType"]) == (MODE, "a/b")
    s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE", Metadata={"mode": "16832"})
    s3.copy_object(Bucket="data", Key="copy/", CopySource=at)
    assert metadata(s3, "d/") == metadata(s3, "copy/") == {"mode": "16832"}
    put(s3, "d/")
    assert metadata(s3, "d/") == {}


def test_marker_metadata_is_the_stores(start_cluster, connect, bucket):
    cluster = start_cluster(flags=["--freshness", "strict"])
    s3 = connect(cluster).client()
    s3.put_object(Bucket="data", Key="d/", Metadata=MODE)
    put(s3, "d/k")
    assert bucket.head("d/")["Metadata"] == MODE
    bucket.put("d/", Metadata={"mode": "1"})
    assert metadata(s3, "d/") == {"mode": "1"}
    cluster.cli("fs", "mv", "/data/d", "/data/e")
    assert metadata(s3, "e/") == {"mode": "1"}
    bucket.delete("e/")
    with fails("404"):
        metadata(s3, "e/")


@pytest.mark.own_cluster
def test_listings_follow_the_markers_of_other_programs(s3, bucket, proxy):
    bucket.put_many({f"d{n}/{name}": b"" for n in range(20) for name in ["", "k", "sub/k"]})
    assert listed(s3)[0] == bucket.keys()
    assert len(proxy.requests()) == 1
    bucket.delete("d1/")
    bucket.put("d2/sub/")
    for size in [1000, 7]:
        assert listed(s3, MaxKeys=size)[0] == bucket.keys()
    assert listed(s3, Prefix="d1/", Delimiter="/") == (["d1/k"], ["d1/sub/"])


def test_markers_need_permission(cluster, connect, bucket):
    bucket.put_many({"theirs/": b"", "implied/k": b""})
    ann = connect(cluster, "ann").client()
    put(ann, "theirs/", "implied/")
    delete(ann, "implied/")
    with fails("AccessDenied"):
        ann.put_object(Bucket="data", Key="theirs/", Metadata=MODE)
    with fails("AccessDenied"):
        delete(ann, "theirs/")
    assert (bucket.keys(), bucket.head("theirs/")["Metadata"]) == (["implied/k", "theirs/"], {})
