"""A client that opens an object after an overwrite gets the new version, however much of the old one is cached."""

import time

import pytest

from conftest import eventually
from s3.gateway import MIB, Upload, fails, listed, read
from s3.programs import await_next_second
from stores.cluster import LONG_WINDOW_SECONDS, LONG_WINDOWS

pytestmark = pytest.mark.shared_cluster

LENGTH = 1000
OLD = b"o" * LENGTH
NEW = b"n" * LENGTH
# The method and headers of a request.
OPENING = {
    "head": ("HEAD", {}),
    "first": ("GET", {"Range": "bytes=0-9"}),
    "last": ("GET", {"Range": "bytes=990-999"}),
    "beyond": ("GET", {"Range": "bytes=990-5000"}),
    "rest": ("GET", {"Range": "bytes=990-"}),
    "suffix": ("GET", {"Range": "bytes=-10"}),
    "long-suffix": ("GET", {"Range": "bytes=-5000"}),
    "any-version": ("GET", {"Range": "bytes=0-9", "If-Match": "*"}),
}
OTHER = {
    "whole": ("GET", {}),
    "whole-range": ("GET", {"Range": "bytes=0-5000"}),
    "open-range": ("GET", {"Range": "bytes=0-"}),
    "interior": ("GET", {"Range": "bytes=1-998"}),
}


def cache(s3, bucket, keys):
    """Stores and caches the old version. Returns when the gateway's requests no longer replace a check."""
    bucket.put_many(dict.fromkeys(keys, OLD))
    assert all(read(s3, key) == OLD for key in keys)
    await_next_second(time.monotonic())


def send(gateway, key, request):
    method, headers = request
    return gateway.request(method, f"/data/{key}", headers=headers)


def operations(proxy):
    found = [request.operation for request in proxy.requests()]
    proxy.clear()
    return found


def test_an_opening_request_finds_an_overwrite(gateway, s3, bucket):
    # A change makes the other files of its directory due.
    cache(s3, bucket, [f"{name}/f" for name in OPENING])
    for name, request in OPENING.items():
        etag = bucket.put(f"{name}/f", NEW)["ETag"]
        assert send(gateway, f"{name}/f", request).headers["ETag"] == etag, name
        assert read(s3, f"{name}/f", Range="bytes=500-509") == NEW[:10], name


def test_an_opening_request_finds_a_delete(gateway, s3, bucket):
    cache(s3, bucket, [f"{name}/f" for name in OPENING])
    for name, request in OPENING.items():
        bucket.delete(f"{name}/f")
        assert send(gateway, f"{name}/f", request).status == 404, name


def test_an_object_is_found_after_a_file_and_a_directory_have_replaced_each_other(s3, bucket):
    cache(s3, bucket, ["a/table", "b/table/part"])
    for old, new in [("a/table", "a/table/part"), ("b/table/part", "b/table")]:
        bucket.delete(old)
        bucket.put(new, NEW)
        assert read(s3, new) == NEW


def test_attributes_and_the_first_part_open_an_object(s3, bucket):
    Upload(s3, "parts/f").put(1, bytes(5 * MIB)).put(2, b"end").complete()
    s3.get_object(Bucket="data", Key="parts/f", PartNumber=1)["Body"].read()
    cache(s3, bucket, ["attributes/f"])
    bucket.put_many({"parts/f": b"new", "attributes/f": b"new"})
    assert (
        s3.get_object_attributes(Bucket="data", Key="attributes/f", ObjectAttributes=["ObjectSize"])["ObjectSize"] == 3
    )
    assert read(s3, "parts/f", PartNumber=1) == b"new"


def test_a_listed_file_without_headers_is_checked_by_the_request_for_them(s3, bucket, proxy):
    bucket.put_many({"same/f": OLD, "changed/f": OLD})
    listed(s3)
    await_next_second(time.monotonic())
    etag = bucket.put("changed/f", NEW)["ETag"]
    proxy.clear()
    s3.head_object(Bucket="data", Key="same/f")
    assert operations(proxy) == ["HeadObject"]
    assert s3.head_object(Bucket="data", Key="changed/f")["ETag"] == etag


def test_only_opening_requests_cost_a_head(gateway, s3, bucket, proxy):
    cache(s3, bucket, [*OPENING, "other"])
    pinned = ("GET", {"Range": "bytes=-10", "If-Match": bucket.head("other")["ETag"]})
    proxy.clear()
    for request in [*OTHER.values(), pinned]:
        assert send(gateway, "other", request).status in (200, 206)
        assert operations(proxy) == [], request
    for name, request in OPENING.items():
        assert send(gateway, name, request).status in (200, 206)
        assert operations(proxy) == ["HeadObject"], name


def test_every_head_is_checked_and_starts_no_listing(s3, bucket, proxy):
    keys = [f"d/{number}" for number in range(30)]
    cache(s3, bucket, keys)
    proxy.clear()
    for key in keys * 2:
        s3.head_object(Bucket="data", Key=key)
    assert operations(proxy) == ["HeadObject"] * 60


def test_the_first_request_of_a_query_replaces_later_checks(start_cluster, connect, bucket, proxy):
    gateway = connect(start_cluster(environment=LONG_WINDOWS))
    s3 = gateway.client()
    queries = [("ListObjects", name) for name in OPENING] + [("HeadObject", name) for name in OPENING if name != "head"]
    # Each query has a directory of its own, so that only its own first request can replace its check.
    cache(s3, bucket, [*(f"{first}-{name}/f" for first, name in queries), "unasked/f"])
    cached_at = time.monotonic()
    proxy.clear()
    assert send(gateway, "unasked/f", OPENING["first"]).status == 206
    assert operations(proxy) == [], "the window must be longer than a second, which needs a test build"

    eventually(lambda: time.monotonic() > cached_at + LONG_WINDOW_SECONDS)
    assert send(gateway, "unasked/f", OPENING["first"]).status == 206
    assert operations(proxy) == ["HeadObject"], "the requests that cached the files must have expired"
    for first, name in queries:
        directory = f"{first}-{name}"
        if first == "ListObjects":
            listed(s3, Prefix=f"{directory}/")
        else:
            s3.head_object(Bucket="data", Key=f"{directory}/f")
        assert send(gateway, f"{directory}/f", OPENING[name]).status in (200, 206)
        assert operations(proxy) == [first], name


@pytest.mark.parametrize("freshness", ["1h", "never"])
def test_a_duration_avoids_the_check(start_cluster, connect, bucket, proxy, freshness):
    gateway = connect(start_cluster(flags=["--freshness", freshness]))
    cache(gateway.client(), bucket, ["f"])
    proxy.clear()
    assert all(send(gateway, "f", request).status in (200, 206) for request in (OPENING | OTHER).values())
    assert operations(proxy) == []


@pytest.mark.parametrize("status, code", [(503, "ServiceUnavailable"), (403, "AccessDenied")])
def test_a_failing_store_does_not_fail_an_opening_request(gateway, s3, bucket, proxy, status, code):
    cache(s3, bucket, ["f"])
    with proxy.refuse(status=status, code=code) as refusal:
        assert all(send(gateway, "f", request).status in (200, 206) for request in OPENING.values())
        with fails("PreconditionFailed"):
            read(s3, "f", IfMatch='"another"')
    assert refusal.requests


@pytest.mark.parametrize("freshness", ["default", "1h", "never"])
def test_the_store_is_asked_before_a_refusal(start_cluster, connect, bucket, freshness):
    s3 = connect(start_cluster(flags=["--freshness", freshness])).client()
    keys = ["get/f", "head/f", "range/f", "gone/f"]
    bucket.put_many(dict.fromkeys(keys, OLD))
    assert all(read(s3, key) == OLD for key in keys)
    bucket.put_many(dict.fromkeys(keys, NEW * 2))
    bucket.delete("gone/f")
    etag = bucket.head("get/f")["ETag"]
    assert read(s3, "get/f", IfMatch=etag) == NEW * 2
    assert s3.head_object(Bucket="data", Key="head/f", IfMatch=etag)["ETag"] == etag
    assert read(s3, "range/f", Range="bytes=1500-1509") == NEW[:10]
    with fails("NoSuchKey"):
        read(s3, "gone/f", IfMatch=etag)
    with fails("PreconditionFailed"):
        read(s3, "get/f", IfMatch='"another"')
    with fails("InvalidRange"):
        read(s3, "range/f", Range="bytes=2000-")
