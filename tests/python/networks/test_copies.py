"""Renames of large objects, which the store copies."""

import hashlib

import pytest

from full_cache.conftest import full
from launcher import eventually
from networks.data import MIB, content, put_in_parts

WAIT_SECONDS = 240
# Multipart objects of this size or more are copied in parts.
LARGE_BYTES = 128 * MIB
ATTRIBUTES = {
    "ContentType": "application/x-checkpoint",
    "CacheControl": "max-age=60",
    "Metadata": {"step": "1000"},
    "StorageClass": "REDUCED_REDUNDANCY",
}
TAGGING = "team=vision"


@pytest.fixture
def mount(start_remote, mount_bucket, proxy):
    return mount_bucket(start_remote("standard", proxy.server_port))


def assert_renamed(bucket, data):
    assert bucket.contents() == {"new": data}
    head = bucket.head("new")
    assert {name: head.get(name) for name in ATTRIBUTES} == ATTRIBUTES
    tags = bucket.client.get_object_tagging(Bucket=bucket.name, Key="new")["TagSet"]
    assert tags == [{"Key": "team", "Value": "vision"}]
    assert bucket.open_uploads() == []


@pytest.mark.parametrize("size", [LARGE_BYTES, full(3 * LARGE_BYTES + 1)])
def test_a_large_multipart_object_is_copied_in_parallel_parts(mount, spawn, bucket, proxy, size):
    data = content(size)
    put_in_parts(bucket, "old", data, Tagging=TAGGING, **ATTRIBUTES)
    with proxy.hold("UploadPartCopy") as held:
        rename = spawn("mv", mount / "old", mount / "new")
        eventually(lambda: len(held.requests) > 1 or rename.poll() is not None, 60, "two parts at once")
    assert rename.wait(WAIT_SECONDS) == 0
    assert_renamed(bucket, data)
    assert proxy.requests(("CopyObject", "GetObject", "UploadPart")) == []
    assert len({request.query["partNumber"] for request in held.requests}) > 1


def test_an_object_whose_etag_is_its_md5_keeps_it_with_one_copy_request(mount, spawn, bucket, proxy):
    data = content(LARGE_BYTES + MIB)
    bucket.put("old", data, Tagging=TAGGING, **ATTRIBUTES)
    assert spawn("mv", mount / "old", mount / "new").wait(WAIT_SECONDS) == 0
    assert_renamed(bucket, data)
    assert bucket.head("new")["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
    assert [request.operation for request in proxy.requests(("CopyObject", "UploadPartCopy"))] == ["CopyObject"]


def test_a_restarted_master_aborts_its_interrupted_copy(start_cluster, bucket, proxy):
    bucket.put("old", content(41 * MIB))
    # With this part size, a smaller object is copied in parts.
    cluster = start_cluster(flags=["--attribute", "fs.s3a.multipart.size=5M"])
    with proxy.hold("UploadPartCopy") as held:
        cluster.spawn("fs", "mv", "/data/old", "/data/new")
        held.wait()
        assert len(bucket.open_uploads()) == 1
        cluster.kill()
        held.discard()
    cluster.start()
    eventually(lambda: bucket.open_uploads() == [], 60, "the abort")


@pytest.mark.full
def test_a_copy_may_be_silent_for_as_long_as_one_of_4_gb(start_remote, mount_bucket, spawn, bucket):
    bucket.put("old", b"data", Tagging=TAGGING, **ATTRIBUTES)
    remote = start_remote("standard")
    mount = mount_bucket(remote)
    remote.delay(72, method="PUT", target="/new")
    assert spawn("mv", mount / "old", mount / "new").wait(WAIT_SECONDS) == 0
    assert_renamed(bucket, b"data")
    assert remote.traffic().faults == 1
