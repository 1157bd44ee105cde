"""The gateway asks the store nothing twice, and keeps the checks that protect a bucket."""

import collections
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from freshness.support import known
from s3.gateway import fails, listed, read

pytestmark = pytest.mark.shared_cluster

KIB = 1 << 10


def counts(proxy):
    found = collections.Counter(request.operation for request in proxy.requests())
    proxy.clear()
    return found


def put(s3, key):
    s3.put_object(Bucket="data", Key=key, Body=b"data")


@pytest.mark.parametrize("is_listed", [False, True])
def test_a_missing_key_costs_one_get(s3, bucket, proxy, is_listed):
    def read_missing_chunks():
        for key in [f"array/c/{row}/{column}" for row in range(4) for column in range(4)][1:]:
            with fails("NoSuchKey"):
                read(s3, key)

    bucket.put("array/c/0/0", b"chunk")
    assert read(s3, "array/c/0/0") == b"chunk"
    listed(s3) if is_listed else read_missing_chunks()
    proxy.clear()
    read_missing_chunks()
    assert counts(proxy) == {"GetObject": 15}


def test_a_cold_download_sends_one_head(s3, bucket, proxy, tmp_path):
    bucket.put("unlisted/f", b"data", ContentType="text/plain")
    s3.download_file("data", "unlisted/f", tmp_path / "f")
    assert (tmp_path / "f").read_bytes() == b"data"
    assert counts(proxy) == {"HeadObject": 1, "GetObject": 1}
    assert s3.head_object(Bucket="data", Key="unlisted/f")["ContentType"] == "text/plain"


def test_a_missing_key_in_an_unlisted_directory_costs_one_head(gateway, bucket, proxy):
    for headers in [{"Range": "bytes=-8"}, {"If-None-Match": '"etag"'}]:
        assert gateway.request("GET", "/data/unlisted/f", headers=headers).status == 404
        assert counts(proxy) == {"HeadObject": 1}, headers
    assert gateway.request("HEAD", "/data/unlisted/f").status == 404
    assert counts(proxy) == {"HeadObject": 1}
    bucket.put("unlisted/f")
    assert gateway.request("HEAD", "/data/unlisted/f").status == 200


def test_a_missing_key_hides_no_later_object_and_no_directory(cluster, s3, bucket):
    bucket.put_many({"known/f": b"1", "unknown/f": b"2"})
    assert read(s3, "known/f") == b"1"
    for key in ["known", "unknown", "later"]:
        with fails("NoSuchKey"):
            read(s3, key)
    assert "known/f" in known(cluster)
    with pytest.raises(s3.exceptions.ClientError):
        put(s3, "unknown")
    bucket.put("later", b"3")
    assert read(s3, "later") == b"3"
    assert bucket.keys() == ["known/f", "later", "unknown/f"]


def test_a_missing_key_is_not_answered_by_an_earlier_request(s3, bucket, proxy):
    with ThreadPoolExecutor(2) as pool, proxy.hold("GetObject", after=True, times=1) as held:
        early = pool.submit(read, s3, "key")
        held.wait()
        bucket.put("key", b"data")
        assert pool.submit(read, s3, "key").result() == b"data"
    early.exception()


def test_a_missing_bucket_is_not_a_missing_key(s3, proxy):
    with proxy.refuse(status=404, code="NoSuchBucket"), pytest.raises(s3.exceptions.ClientError) as raised:
        read(s3, "key")
    assert raised.value.response["Error"]["Code"] != "NoSuchKey"


@pytest.mark.parametrize("length", [128 * KIB + 1, 256 * KIB, 1500 * KIB, 3000 * KIB])
def test_a_cold_object_is_fetched_once(s3, bucket, proxy, length):
    data = random.randbytes(length)
    bucket.put("c/0", data)
    assert read(s3, "c/0") == read(s3, "c/0") == data
    assert sum(request.response_bytes for request in proxy.requests()) < 1.1 * length
    assert counts(proxy) == {"GetObject": 2}


def test_a_cold_range_uses_the_start_that_was_fetched(s3, bucket, proxy):
    data = random.randbytes(1024 * KIB)
    bucket.put("key", data)
    assert read(s3, "key", Range=f"bytes=0-{256 * KIB - 1}") == data[: 256 * KIB]
    assert [request.headers["range"].startswith("bytes=0-") for request in proxy.requests()] == [True, False]
    assert read(s3, "key") == data


def test_an_object_with_a_corrupt_start_is_not_served(s3, bucket, proxy):
    data = random.randbytes(256 * KIB)
    headers = {"Content-Range": f"bytes 0-{128 * KIB - 1}/{len(data)}", "ETag": bucket.put("key", data)["ETag"]}
    proxy.respond("GetObject", status=206, headers=headers, body=bytes(128 * KIB), times=1)
    assert read(s3, "key") == data


@pytest.mark.parametrize("threads", [1, 8])
def test_a_file_in_a_new_partition_costs_three_requests(s3, bucket, proxy, threads):
    put(s3, "table/first")
    keys = [f"table/day={day}/hour=0/part" for day in range(8)]
    proxy.clear()
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(lambda key: put(s3, key), keys))
    assert counts(proxy) == {"HeadObject": 8, "ListObjects": 8, "PutObject": 8}
    assert bucket.keys("table/day") == keys


@pytest.mark.parametrize("blocker", ["table", "table/day=1", "table/day=1/part/below"])
def test_a_write_below_unknown_directories_hides_nothing(s3, bucket, blocker):
    bucket.put(blocker, b"kept")
    with pytest.raises(s3.exceptions.ClientError):
        put(s3, "table/day=1/part")
    assert bucket.contents() == {blocker: b"kept"}


def test_a_new_partition_needs_the_right_to_write(cluster, connect, s3, bucket):
    put(s3, "table/first")
    cluster.cli("fs", "chmod", "755", "/data/table")
    with fails("AccessDenied"):
        put(connect(cluster, "stranger").client(), "table/day=1/part")
    assert bucket.keys() == ["table/first"]
