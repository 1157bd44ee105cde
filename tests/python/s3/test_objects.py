"""Reads, writes, copies and deletes of single objects."""

import concurrent.futures
import hashlib
import random

import pytest

from conftest import eventually
from s3.gateway import MIB, Upload, fails, listed, read

pytestmark = pytest.mark.shared_cluster

AT = {"Bucket": "data", "Key": "d/k"}
HEADERS = {
    "CacheControl": "max-age=5",
    "ContentDisposition": 'attachment; filename="a<b>.txt"',
    "ContentEncoding": "br",
    "ContentLanguage": "de",
    "ContentType": "text/x-test",
    "Metadata": {"note": "<a> & 'b'"},
}


def test_put_reaches_the_store_with_its_headers(s3, bucket):
    etag = s3.put_object(**AT, Body=b"hello", Expires="2040-01-01", **HEADERS)["ETag"]
    assert etag == f'"{hashlib.md5(b"hello").hexdigest()}"'
    assert bucket.contents() == {"d/k": b"hello"}
    s3.copy_object(Bucket="data", Key="copy", CopySource=AT)
    for head in [s3.head_object(**AT), s3.get_object(**AT), bucket.head("d/k"), bucket.head("copy")]:
        assert {name: head.get(name) for name in HEADERS} == HEADERS
        assert (head["ETag"], head["Expires"].year) == (etag, 2040)
    s3.copy_object(**AT, CopySource=AT, MetadataDirective="REPLACE", Metadata={"new": "1"})
    assert s3.head_object(**AT)["Metadata"] == bucket.head("d/k")["Metadata"] == {"new": "1"}


def test_stored_object_keeps_its_etag_and_is_served_from_the_cache(s3, bucket, proxy):
    etag = bucket.put("d/k", b"outside", **HEADERS)["ETag"]
    assert read(s3, "d/k") == b"outside"
    proxy.clear()
    got = s3.get_object(**AT, ResponseContentType="a/b")
    assert (got["ETag"], got["Metadata"], got["ContentType"]) == (etag, HEADERS["Metadata"], "a/b")
    assert got["Body"].read() == b"outside"
    assert proxy.requests() == []


def test_ranges_and_conditions(s3, gateway, bucket):
    data = random.Random(1).randbytes(11 * MIB)
    etag = bucket.put("d/k", data)["ETag"]
    for first, last in [(0, 0), (7, 2 * MIB), (3, 10 * MIB), (MIB + 1, 99 * MIB)]:
        assert read(s3, "d/k", Range=f"bytes={first}-{last}") == data[first : last + 1]
    assert read(s3, "d/k", Range="bytes=-5") == data[-5:]
    modified, past = gateway.request("HEAD", "/data/d/k").headers["last-modified"], "Sat, 01 Jan 2000 00:00:00 GMT"
    for headers, status in [
        ({"Range": f"bytes={len(data)}-"}, 416),
        ({"Range": "bytes=0-1", "If-Range": etag}, 206),
        ({"Range": "bytes=0-1", "If-Range": '"other"'}, 200),
        ({"If-Match": '"other"'}, 412),
        ({"If-Match": f'"other", {etag}', "If-Unmodified-Since": past}, 200),
        ({"If-Unmodified-Since": past}, 412),
        ({"If-None-Match": etag, "If-Modified-Since": past}, 304),
        ({"If-Modified-Since": modified}, 304),
    ]:
        assert gateway.request("HEAD", "/data/d/k", headers=headers).status == status, headers


def test_one_of_many_conditional_writers_wins(gateway, bucket):
    def race(headers):
        bodies = [f"{headers} {n}".encode() for n in range(8)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            responses = list(pool.map(lambda body: gateway.request("PUT", "/data/k", body, headers), bodies))
        statuses = [response.status for response in responses]
        assert sorted(statuses) == [200] + [412] * 7, responses
        assert bucket.get("k") == bodies[statuses.index(200)]
        return responses[statuses.index(200)].headers["etag"]

    race({"If-Match": race({"If-None-Match": "*"})})


def test_conditions_see_changes_made_directly_in_the_store(s3, bucket):
    assert listed(s3) == ([], [])
    old = bucket.put("d/k", b"first")["ETag"]
    with fails("PreconditionFailed"):
        s3.put_object(**AT, Body=b"ours", IfNoneMatch="*")
    assert read(s3, "d/k") == b"first"
    new = bucket.put("d/k", b"second")["ETag"]
    with fails("PreconditionFailed"):
        s3.put_object(**AT, Body=b"ours", IfMatch=old)
    s3.put_object(**AT, Body=b"ours", IfMatch=new)
    assert bucket.get("d/k") == b"ours"
    bucket.delete("d/k")
    Upload(s3, "d/k").put(1, b"part").complete(IfNoneMatch="*")
    s3.put_object(**AT, IfMatch=bucket.head("d/k")["ETag"])


def test_metadata_change_does_not_restore_cached_content(s3, gateway, bucket):
    s3.put_object(**AT, Body=b"old")
    bucket.put("d/k", b"newer")
    headers = {"x-amz-copy-source": "data/d/k", "x-amz-metadata-directive": "REPLACE", "x-amz-meta-a": "1"}
    eventually(lambda: gateway.request("PUT", "/data/d/k", headers=headers).code != "SlowDown", 30, "the copy")
    assert (bucket.get("d/k"), bucket.head("d/k")["Metadata"]) == (b"newer", {"a": "1"})


def test_a_move_takes_the_current_object_and_not_the_cached_one(s3, bucket):
    bucket.put("d/k", b"old")
    assert read(s3, "d/k") == b"old"
    bucket.put("d/k", b"newer")
    s3.copy_object(Bucket="data", Key="moved", CopySource=AT)
    s3.delete_object(**AT)
    assert (bucket.get("moved"), bucket.keys("d/k")) == (b"newer", [])


def test_a_copy_does_not_bring_back_an_object_deleted_in_the_store(s3, bucket):
    s3.put_object(**AT, Body=b"old")
    bucket.delete("d/k")
    with fails("NoSuchKey"):
        s3.copy_object(Bucket="data", Key="copy", CopySource=AT)
    assert bucket.keys("copy") == []


def test_a_part_copy_refuses_a_range_that_was_derived_from_an_older_version(s3, bucket):
    s3.put_object(**AT, Body=b"old")
    bucket.put("d/k", b"newer")

    def copy_in_parts():
        # Unlike a HEAD, a read of the whole object is served from the cache.
        upload, length = Upload(s3, "copy"), len(s3.get_object(**AT)["Body"].read())
        part = s3.upload_part_copy(**upload.at, PartNumber=1, CopySource=AT, CopySourceRange=f"bytes=0-{length - 1}")
        upload.parts[1] = part["CopyPartResult"]["ETag"]
        upload.complete()

    with fails("PreconditionFailed"):
        copy_in_parts()
    copy_in_parts()
    assert bucket.get("copy") == b"newer"


def test_unconditional_changes_apply_to_objects_rewritten_in_the_store(s3, bucket):
    for key in ["put", "deleted"]:
        s3.put_object(Bucket="data", Key=key, Body=b"ours")
        bucket.put(key, b"theirs")
    s3.put_object(Bucket="data", Key="put", Body=b"last")
    s3.delete_object(Bucket="data", Key="deleted")
    assert bucket.contents() == {"put": b"last"}


@pytest.mark.parametrize("policy", ["CACHE_THROUGH", "ASYNC_THROUGH"])
def test_deletes_do_not_disturb_writes_in_the_same_directory(start_cluster, connect, policy):
    s3 = connect(start_cluster(flags=["--wPolicy", policy])).client()

    def cycle(n):
        at = {"Bucket": "data", "Key": f"a/b/{n}"}
        for body in [b"first", b"second"]:
            s3.put_object(**at, Body=body)
        assert read(s3, at["Key"]) == b"second"
        s3.delete_object(**at)

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        list(pool.map(cycle, range(20)))
    assert listed(s3, Delimiter="/") == ([], [])


def test_sync_interval_makes_outside_changes_visible(start_cluster, connect, bucket):
    s3 = connect(start_cluster({"goosefs.user.file.metadata.sync.interval": 0})).client()
    s3.put_object(**AT, Body=b"ours")
    assert listed(s3)[0] == ["d/k"]
    bucket.put_many({"d/k": b"theirs", "d/new": b""})
    assert (read(s3, "d/k"), listed(s3)[0]) == (b"theirs", ["d/k", "d/new"])
    assert s3.head_object(**AT)["ETag"] == bucket.head("d/k")["ETag"]


def test_readers_see_the_old_object_or_the_new_one(s3):
    versions = [bytes([n]) * (2 * MIB + n) for n in range(8)]
    s3.put_object(**AT, Body=versions[0])
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        writes = [pool.submit(s3.put_object, **AT, Body=version) for version in versions]
        while not all(write.done() for write in writes):
            assert read(s3, "d/k") in versions
    assert s3.head_object(**AT)["ETag"] in [write.result()["ETag"] for write in writes]


def test_put_fails_if_the_store_refuses(s3, proxy):
    s3.put_object(**AT, Body=b"old")
    with proxy.refuse("PutObject"), fails("AccessDenied") as failure:
        s3.put_object(**AT, Body=b"new")
    failure.match("the store denied access")
    assert read(s3, "d/k") == b"old"


@pytest.mark.parametrize("policy", ["MUST_CACHE", "ASYNC_THROUGH"])
def test_writes_follow_the_namespace_policy(start_cluster, connect, bucket, proxy, policy):
    s3 = connect(start_cluster(flags=["--wPolicy", policy])).client()
    with proxy.hold("PutObject", "d/k"):
        s3.put_object(**AT, Body=b"cached", **HEADERS)
        assert (read(s3, "d/k"), bucket.contents()) == (b"cached", {})
    if policy == "ASYNC_THROUGH":
        eventually(bucket.contents, 60, "the upload")
        assert bucket.head("d/k")["Metadata"] == HEADERS["Metadata"]


def test_tags_belong_to_one_version(s3):
    def tags(key):
        return {it["Key"]: it["Value"] for it in s3.get_object_tagging(Bucket="data", Key=key)["TagSet"]}

    s3.put_object(**AT, Tagging="a=1&b=%2B%3D")
    s3.copy_object(Bucket="data", Key="copy", CopySource=AT)
    s3.put_object_tagging(**AT, Tagging={"TagSet": [{"Key": "c d", "Value": ""}]})
    assert (tags("d/k"), tags("copy")) == ({"c d": ""}, {"a": "1", "b": "+="})
    s3.put_object(**AT)
    s3.delete_object_tagging(Bucket="data", Key="copy")
    assert tags("d/k") == tags("copy") == {}


def test_a_prefix_disappears_with_its_last_key(s3, bucket):
    bucket.put("loaded/deep/k")
    for key in ["marked/deep/", "marked/deep/k", "plain/deep/k", "empty/deep/"]:
        s3.put_object(Bucket="data", Key=key)
    s3.delete_object(Bucket="data", Key="empty/deep")
    s3.delete_object(Bucket="data", Key="marked/")
    keys, _ = listed(s3)
    assert keys == ["empty/deep/", "loaded/deep/k", "marked/deep/", "marked/deep/k", "plain/deep/k"]
    result = s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in [*keys, "none", "../x"]]})
    assert [it["Key"] for it in result["Deleted"]] == [*keys, "none"]
    assert [it["Code"] for it in result["Errors"]] == ["InvalidArgument"]
    assert (listed(s3, Delimiter="/"), bucket.keys()) == (([], []), [])
    s3.put_object(Bucket="data", Key="plain")


def test_delete_keeps_unknown_objects_and_directories_with_own_permissions(s3, cluster, bucket):
    for key in ["private/k", "shared/k"]:
        s3.put_object(Bucket="data", Key=key)
    cluster.cli("fs", "chmod", "700", "/data/private")
    keys, _ = listed(s3)
    bucket.put("shared/theirs", b"1")
    for key in keys:
        s3.delete_object(Bucket="data", Key=key)
    assert "mode: 700" in cluster.cli("fs", "stat", "/data/private")
    assert bucket.contents() == {"shared/theirs": b"1"}


@pytest.mark.moto
def test_delete_keeps_a_parent_marker_that_has_content(s3, bucket):
    bucket.put_many({"d/": b"content", "d/k": b""})
    s3.delete_object(**AT)
    assert (bucket.keys(), bucket.get("d/")) == (["d/"], b"content")


def test_a_write_unless_the_object_has_an_etag(s3, bucket):
    at = {"Bucket": "data", "Key": "k"}
    etag = s3.put_object(**at, Body=b"1", IfNoneMatch='"other"')["ETag"]
    with fails("PreconditionFailed"):
        s3.put_object(**at, Body=b"2", IfNoneMatch=etag)
    bucket.put("k", b"outside")
    s3.put_object(**at, Body=b"3", IfNoneMatch=etag)
    assert bucket.get("k") == b"3"
