"""Tags, which belong to the store where it can keep them."""

import concurrent.futures
import urllib.parse

import pytest

from conftest import eventually
from s3.gateway import Endpoint, Upload, fails, proxy_process, restart

pytestmark = pytest.mark.shared_cluster

AT = {"Bucket": "data", "Key": "d/k"}
TAGS = {"tier": "cold storage", "a@b": "a+b=c/d", "empty": ""}
ENCODED = "tier=cold+storage&a%40b=a%2Bb%3Dc%2Fd&empty="


def tags(client, key="d/k", bucket="data"):
    return {it["Key"]: it["Value"] for it in client.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]}


def stored(bucket, key="d/k"):
    return tags(bucket.client, key, bucket.name)


def put_tags(client, values, key="d/k", bucket="data"):
    tag_set = [{"Key": name, "Value": value} for name, value in values.items()]
    client.put_object_tagging(Bucket=bucket, Key=key, Tagging={"TagSet": tag_set})


def is_tagging(request):
    return "tagging" in request.query


@pytest.mark.own_cluster
@pytest.mark.parametrize("key", ["d/k", "d/"])
def test_tags_reach_the_store_and_come_from_it(s3, cluster, bucket, key):
    at = {"Bucket": "data", "Key": key}
    s3.put_object(**at, Tagging="a=1&b=x%20y")
    assert stored(bucket, key) == tags(s3, key) == {"a": "1", "b": "x y"}
    put_tags(bucket.client, {"theirs": "1"}, key, bucket.name)
    assert tags(s3, key) == {"theirs": "1"}
    put_tags(s3, TAGS, key)
    s3 = restart(cluster)
    assert stored(bucket, key) == tags(s3, key) == TAGS
    s3.delete_object_tagging(**at)
    assert stored(bucket, key) == tags(s3, key) == {}


def test_reads_show_the_number_of_tags_but_not_the_tags(gateway, s3, bucket):
    s3.put_object(**AT, Tagging=ENCODED)
    assert stored(bucket) == TAGS
    headers = gateway.request("GET", "/data/d/k").headers
    assert (headers["x-amz-tagging-count"], headers["x-amz-tagging"]) == ("3", None)
    put_tags(s3, {"a": "1"})
    assert s3.get_object(**AT)["TagCount"] == 1
    bucket.put("theirs", Tagging="a=1&b=2")
    assert s3.get_object(Bucket="data", Key="theirs")["TagCount"] == 2


def test_tags_end_with_their_version(s3, bucket):
    s3.put_object(**AT, Tagging="a=1")
    bucket.put("d/k", b"theirs")
    assert tags(s3) == {}
    put_tags(s3, {"a": "1"})
    s3.put_object(**AT)
    assert stored(bucket) == tags(s3) == {}
    bucket.delete("d/k")
    for call in [lambda: tags(s3), lambda: put_tags(s3, TAGS)]:
        with fails("NoSuchKey"):
            call()


def test_copies_uploads_and_renames_keep_the_current_tags(s3, cluster, bucket):
    s3.put_object(**AT, Body=b"1", Tagging="old=1")
    put_tags(bucket.client, TAGS, bucket=bucket.name)
    s3.copy_object(**AT, CopySource=AT, MetadataDirective="REPLACE", Metadata={"new": "1"})
    s3.copy_object(Bucket="data", Key="copy", CopySource=AT)
    s3.copy_object(Bucket="data", Key="replaced", CopySource=AT, TaggingDirective="REPLACE", Tagging="b=2")
    Upload(s3, "parts", Tagging=ENCODED).put(1, b"1").complete()
    assert (stored(bucket), stored(bucket, "replaced")) == (TAGS, {"b": "2"})
    cluster.cli("fs", "mv", "/data/d", "/data/renamed")
    for key in ["copy", "parts", "renamed/k"]:
        assert stored(bucket, key) == tags(s3, key) == TAGS, key


def test_a_copy_job_keeps_tags(s3, cluster, bucket):
    bucket.put("d/k", b"1")
    s3.head_object(**AT)
    put_tags(bucket.client, TAGS, bucket=bucket.name)
    cluster.cli("fs", "distributedCp", "/data/d/k", "/data/copy")
    assert stored(bucket, "copy") == TAGS


def test_a_store_that_denies_tagging_fails_only_the_tagging_calls(s3, bucket, proxy):
    s3.put_object(**AT, Body=b"1")
    proxy.refuse(where=is_tagging)
    for call in [lambda: tags(s3), lambda: put_tags(s3, TAGS)]:
        with fails("AccessDenied"):
            call()
    s3.copy_object(Bucket="data", Key="copy", CopySource=AT)
    assert bucket.get("copy") == b"1"


def tagged_writes(s3, values):
    encoded = urllib.parse.urlencode(values)
    return [
        lambda: put_tags(s3, values),
        lambda: s3.put_object(**AT, Body=b"2", Tagging=encoded),
        lambda: s3.put_object(Bucket="data", Key="marker/", Tagging=encoded),
        lambda: s3.copy_object(Bucket="data", Key="copy", CopySource=AT, TaggingDirective="REPLACE", Tagging=encoded),
        lambda: Upload(s3, "parts", Tagging=encoded),
    ]


def test_tags_that_s3_forbids_do_not_block_a_later_persist(start_cluster, connect, bucket):
    cluster = start_cluster(flags=["--wPolicy", "MUST_CACHE"])
    s3 = connect(cluster).client()
    s3.put_object(**AT, Body=b"1")
    longest = {"é" * 128: "数" * 256, "x-aws:_.": "aws:1"}
    put_tags(s3, longest)
    assert tags(s3) == longest
    put_tags(s3, TAGS)
    # The last letter takes two positions in UTF-16.
    for values in [{"a": "&"}, {"a*": "1"}, {"aws:a": "1"}, {"k" * 129: ""}, {"a": "v" * 257}, {"\U00020000" * 65: ""}]:
        for write in tagged_writes(s3, values):
            with fails("InvalidTag"):
                write()
    cluster.cli("fs", "persist", "/data/d/k")
    assert (bucket.get("d/k"), stored(bucket)) == (b"1", TAGS)


def test_a_tag_that_the_store_rejects_is_invalid(s3, bucket, proxy):
    def sets_tags(request):
        has_header = any(name.lower() == "x-amz-tagging" for name in request.headers)
        return has_header or (request.method == "PUT" and is_tagging(request))

    s3.put_object(**AT, Body=b"1")
    proxy.refuse(where=sets_tags, status=400, code="InvalidTag")
    for write in tagged_writes(s3, TAGS):
        with fails("InvalidTag"):
            write()
    assert (bucket.get("d/k"), stored(bucket), tags(s3)) == (b"1", {}, {})


def test_a_store_without_tagging_leaves_the_tags_in_goosefs(s3, bucket, proxy):
    s3.put_object(**AT)
    proxy.refuse(where=is_tagging, status=501, code="NotImplemented")
    put_tags(s3, TAGS)
    assert (tags(s3), stored(bucket)) == (TAGS, {})


def test_a_local_store_keeps_tags_in_goosefs(start_local, connect):
    cluster = start_local()
    s3 = connect(cluster).client()
    s3.create_bucket(Bucket="data")
    for key in ["d/k", "d/"]:
        s3.put_object(Bucket="data", Key=key, Tagging=ENCODED)
    s3.copy_object(Bucket="data", Key="copy", CopySource=AT)
    put_tags(s3, {"a": "1"})
    s3 = restart(cluster)
    assert (tags(s3), tags(s3, "d/"), tags(s3, "copy")) == ({"a": "1"}, TAGS, TAGS)


def test_a_later_persist_uploads_the_last_tags(start_cluster, connect, bucket):
    cluster = start_cluster(flags=["--wPolicy", "MUST_CACHE"])
    s3 = connect(cluster).client()
    s3.put_object(**AT, Body=b"1", Tagging="first=1")
    put_tags(s3, TAGS)
    assert (tags(s3), bucket.keys()) == (TAGS, [])
    cluster.cli("fs", "persist", "/data/d/k")
    assert stored(bucket) == TAGS
    bucket.client.delete_object_tagging(Bucket=bucket.name, Key="d/k")
    assert tags(s3) == {}


def test_tagging_waits_for_an_upload_in_progress(start_cluster, connect, bucket, proxy):
    s3 = connect(start_cluster(flags=["--wPolicy", "ASYNC_THROUGH"])).client()
    with proxy.hold("PutObject", "d/k", times=1) as upload, concurrent.futures.ThreadPoolExecutor(1) as pool:
        s3.put_object(**AT, Body=b"1", Tagging="first=1")
        upload.wait()
        tagged = pool.submit(put_tags, s3, TAGS)
        eventually(lambda: tags(s3) == TAGS, 30, "the new tags")
        upload.release()
        tagged.result()
    assert stored(bucket) == TAGS


def test_tags_of_release_0_2_stay(start_cluster, connect, bucket, second_binary):
    cluster = start_cluster(binary=second_binary)
    gateway = connect(cluster)
    s3 = gateway.client()
    s3.put_object(**AT, Tagging=ENCODED)
    cluster.binary = type(cluster)(cluster.directory).binary

    # A new gateway works as before while the master is old.
    with proxy_process(cluster, cluster.address) as (_, port):
        new = Endpoint(port, gateway.key_id, gateway.secret).client()
        new.put_object(Bucket="data", Key="e/k", Tagging="a=1")
        new.put_object(Bucket="data", Key="e/")
        put_tags(new, {"b": "2"}, "e/k")
        assert (tags(new, "e/k"), stored(bucket, "e/k")) == ({"b": "2"}, {})
        new.delete_object(Bucket="data", Key="e/k")
        assert bucket.keys() == ["d/k"]

    s3 = restart(cluster)
    put_tags(bucket.client, {"theirs": "1"}, bucket=bucket.name)
    eventually(lambda: tags(s3) == TAGS | {"theirs": "1"}, 30, "the tags of both")
    s3.copy_object(**AT, CopySource=AT, MetadataDirective="REPLACE")
    assert stored(bucket) == TAGS | {"theirs": "1"}
    s3.delete_object_tagging(**AT)
    assert tags(s3) == {}


def test_bucket_tags(cluster, connect, s3, bucket):
    tags = [{"Key": f"{number:02}", "Value": "v"} for number in range(51)]
    s3.put_bucket_tagging(Bucket="data", Tagging={"TagSet": tags[:50]})
    with fails("InvalidTag"):
        s3.put_bucket_tagging(Bucket="data", Tagging={"TagSet": tags})
    cluster.cli("fs", "chmod", "711", "/data")
    bob = connect(cluster, "bob").client()
    for denied in [bob.get_bucket_tagging, bob.delete_bucket_tagging]:
        with fails("AccessDenied"):
            denied(Bucket="data")
    assert s3.get_bucket_tagging(Bucket="data")["TagSet"] == tags[:50]
    for _ in range(2):
        s3.delete_bucket_tagging(Bucket="data")
    for code, name in [("NoSuchTagSet", "data"), ("NoSuchBucket", "missing")]:
        with fails(code):
            s3.get_bucket_tagging(Bucket=name)
    assert bucket.keys() == []
