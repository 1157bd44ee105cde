"""Bucket names, addressing and listings."""

import itertools

import pytest

from s3.gateway import Upload, fails, listed, read
from stores.cluster import store_flags

KEYS = ["a b+c%", "a-1/x", "a-2", "a.txt", "a/b-c/d", "a/b/c", "a/e/", "a0", "b<&>\"'", "cr\r\n", "é/ü", "😀"]


def test_top_level_directories_are_buckets(s3, cluster, bucket):
    with fails("NoSuchBucket"):
        s3.put_object(Bucket="fresh", Key="k")
    s3.create_bucket(Bucket="fresh")
    with fails("BucketAlreadyOwnedByYou"):
        s3.create_bucket(Bucket="fresh")
    Upload(s3, "d/k", "fresh").put(1, b"1").complete()
    assert (cluster.store / "fresh/d/k").read_bytes() == b"1"
    pages = s3.get_paginator("list_buckets").paginate(MaxBuckets=1)
    assert list(pages.search("Buckets[].Name")) == [bucket.name, "data", "fresh"]
    assert s3.get_bucket_location(Bucket="fresh")["LocationConstraint"] is None
    with fails("BucketNotEmpty"):
        s3.delete_bucket(Bucket="fresh")
    s3.delete_object(Bucket="fresh", Key="d/k")
    s3.delete_bucket(Bucket="fresh")
    with fails("404"):
        s3.head_bucket(Bucket="fresh")
    for name in ["data", bucket.name]:
        with fails("AccessDenied"):
            s3.delete_bucket(Bucket=name)
        s3.head_bucket(Bucket=name)


def test_store_name_serves_only_the_mounted_prefix(start_cluster, connect, bucket, proxy):
    bucket.put_many({"in/a": b"1", "in/d/b": b"2", "inside": b"3"})
    s3 = connect(start_cluster(prefix="in/")).client()
    s3.put_object(Bucket=bucket.name, Key="in/new", Body=b"4")
    assert read(s3, "new") == read(s3, "in/new", bucket.name) == bucket.get("in/new") == b"4"
    assert listed(s3, bucket.name, Prefix="in/", Delimiter="/", MaxKeys=1) == (["in/a", "in/new"], ["in/d/"])
    assert listed(s3, bucket.name, Prefix="in/", StartAfter="z") == ([], [])
    proxy.clear()
    with fails("AccessDenied"):
        read(s3, "inside", bucket.name)
    with fails("AccessDenied"):
        listed(s3, bucket.name)
    with fails("NoSuchBucket"):
        read(s3, "k", "unmounted")
    assert proxy.requests() == []


def test_root_store_name_does_not_reach_namespaces(start_local, connect, bucket, proxy, tmp_path):
    bucket.put_many({"a": b"1", "z/b": b"2"})
    settings = dict(flag.split("=") for flag in store_flags(proxy.endpoint)[1::2])
    cluster = start_local(settings, arguments=["--root-ufs", f"s3://{bucket.name}/"])
    (tmp_path / "other").mkdir()
    (tmp_path / "other/k").touch()
    cluster.cli("ns", "create", "other", tmp_path / "other")
    s3 = connect(cluster).client()
    Upload(s3, "pending", bucket.name).put(1, b"1")
    assert listed(s3, bucket.name, MaxKeys=1) == (["a", "z/b"], [])
    with fails("AccessDenied"):
        read(s3, "other/k", bucket.name)
    assert bucket.keys() == ["a", "z/b"]


def test_virtual_host_addressing(start_cluster, connect):
    gateway = connect(start_cluster({"goosefs.proxy.s3.domains": "s3.test"}))
    assert gateway.request("PUT", "/healthz", b"1", {"Host": "data.s3.test:9211"}).status == 200
    assert gateway.request("GET", "/data/healthz", headers={"Host": "s3.test"}).body == b"1"


@pytest.mark.parametrize(("operation", "marker"), [("list_objects", "Marker"), ("list_objects_v2", "StartAfter")])
def test_listings_match_a_sorted_list(start_local, connect, operation, marker):
    gateway = connect(start_local())
    s3 = gateway.client()
    s3.create_bucket(Bucket="data")
    for key in KEYS:
        s3.put_object(Bucket="data", Key=key)
    prefixes = ["", "a", "a/", "a/b", "a/e/", "a0/", "a//", "../", "/"]
    for prefix, delimiter, after, size in itertools.product(prefixes, ["", "/", "-"], ["", "a/b-d"], [1, 1000]):
        keys, groups = [], set()
        for key in sorted(key for key in KEYS if key.startswith(prefix) and key > after):
            if delimiter and delimiter in key[len(prefix) :]:
                groups.add(key[: key.index(delimiter, len(prefix)) + 1])
            else:
                keys.append(key)
        query = {"Prefix": prefix, "Delimiter": delimiter, "MaxKeys": size, marker: after}
        assert listed(s3, "data", operation, **query) == (keys, sorted(it for it in groups if it > after)), query
    assert b"<Key>cr&#xD;&#xA;</Key>" in gateway.request("GET", "/data").body


def test_pages_hold_at_most_1000_keys(start_local, connect):
    cluster = start_local()
    (cluster.store / "data").mkdir()
    for n in range(2000):
        (cluster.store / f"data/{n}").touch()
    pages = connect(cluster).client().get_paginator("list_objects_v2").paginate(Bucket="data", MaxKeys=5000)
    keys = sorted(map(str, range(2000)))
    assert [[it["Key"] for it in page["Contents"]] for page in pages] == [keys[:1000], keys[1000:]]
