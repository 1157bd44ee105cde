"""A signed GET that asks whether an object has changed is checked in the store, as a listing is."""

import time
from concurrent.futures import ThreadPoolExecutor

import botocore
import pytest

from conftest import eventually
from s3.gateway import fails, listed, read
from s3.programs import await_next_second
from s3.test_opening import operations

pytestmark = pytest.mark.shared_cluster

# Other reads get the known version if the store needs longer than 2 s.
STALE_AFTER_SECONDS = 3
DISTURBANCES = {
    "slow": lambda proxy, key: proxy.hold("HeadObject", key),
    "throttled": lambda proxy, key: proxy.refuse("HeadObject", key, status=503, code="SlowDown"),
}


def await_stale_answers():
    deadline = time.monotonic() + STALE_AFTER_SECONDS
    eventually(lambda: time.monotonic() > deadline)


def cache(s3, bucket, key="f"):
    """Stores and caches an object, and returns its ETag."""
    etag = bucket.put(key, b"old")["ETag"]
    assert read(s3, key) == b"old"
    return etag


@pytest.mark.parametrize("freshness", ["default", "1h", "strict"])
def test_a_revalidation_finds_every_change_at_once(start_cluster, connect, bucket, proxy, freshness):
    s3 = connect(start_cluster(flags=["--freshness", freshness])).client()
    etag = cache(s3, bucket)
    listed(s3)
    proxy.clear()
    with fails("304"):
        read(s3, "f", IfNoneMatch=etag)
    assert operations(proxy) == ["HeadObject"]
    bucket.put("f", b"new")
    assert read(s3, "f", IfNoneMatch=etag) == b"new"
    bucket.delete("f")
    with fails("NoSuchKey"):
        read(s3, "f", IfNoneMatch=etag)
    listed(s3)
    bucket.put("f", b"third")
    assert read(s3, "f", IfNoneMatch=etag, Range="bytes=1-2") == b"hi"


def test_a_revalidation_by_time_finds_an_overwrite(s3, bucket):
    cache(s3, bucket)
    modified = bucket.head("f")["LastModified"]
    await_next_second(time.monotonic())
    bucket.put("f", b"new")
    assert read(s3, "f", IfModifiedSince=modified) == b"new"


def test_a_revalidation_is_not_checked_under_never(start_cluster, connect, bucket, proxy):
    s3 = connect(start_cluster(flags=["--freshness", "never"])).client()
    etag = cache(s3, bucket)
    proxy.clear()
    with fails("304"):
        read(s3, "f", IfNoneMatch=etag)
    assert operations(proxy) == []


def test_presigned_and_anonymous_revalidations_follow_the_freshness(start_cluster, connect, bucket, proxy):
    gateway = connect(start_cluster({"goosefs.proxy.s3.anonymous.user": "guest"}))
    etag = cache(gateway.client(), bucket)
    proxy.clear()
    for version in ["s3", "s3v4", botocore.UNSIGNED]:
        signer = gateway.client(signature_version=version)
        url = signer.generate_presigned_url("get_object", {"Bucket": "data", "Key": "f"})
        assert gateway.unsigned("GET", url, headers={"If-None-Match": etag}).status == 304, version
    assert operations(proxy) == []


def test_a_revalidation_is_not_answered_by_an_earlier_request(s3, bucket, proxy):
    etag = cache(s3, bucket)
    with ThreadPoolExecutor(2) as pool, proxy.hold("HeadObject", after=True, times=1) as held:
        pool.submit(read, s3, "f", IfNoneMatch=etag)
        held.wait()
        bucket.put("f", b"new")
        later = pool.submit(read, s3, "f", IfNoneMatch=etag)
    assert later.result() == b"new"


@pytest.mark.full
def test_revalidations_that_wait_together_share_a_check(gateway, s3, bucket, proxy):
    headers = {"If-None-Match": cache(s3, bucket)}
    proxy.clear()
    with ThreadPoolExecutor(8) as pool, proxy.hold("HeadObject", times=1) as held:
        responses = [pool.submit(gateway.request, "GET", "/data/f", headers=headers) for _ in range(8)]
        held.wait()
        await_stale_answers()
    assert [response.result().status for response in responses] == [304] * 8
    assert operations(proxy) in (["HeadObject"], ["HeadObject"] * 2)


@pytest.mark.parametrize("disturbance", ["slow", pytest.param("throttled", marks=pytest.mark.full)])
def test_a_revalidation_waits_for_the_store(s3, bucket, proxy, disturbance):
    etag = cache(s3, bucket)
    bucket.put("f", b"new")
    with ThreadPoolExecutor(1) as pool, DISTURBANCES[disturbance](proxy, "f") as rule:
        response = pool.submit(read, s3, "f", IfNoneMatch=etag)
        rule.wait()
        await_stale_answers()
    assert response.result() == b"new"


def test_a_revalidation_fails_if_the_store_refuses(s3, bucket, proxy):
    etag = cache(s3, bucket)
    with proxy.refuse():
        with fails("AccessDenied"):
            read(s3, "f", IfNoneMatch=etag)
        assert read(s3, "f") == b"old"
