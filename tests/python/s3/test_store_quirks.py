"""Writes, copies and reads on stores that differ from Amazon S3, and the quirks that the mount records."""

import concurrent.futures
import gzip
import os

import pytest

from conftest import eventually
from s3.gateway import Upload, fails
from stores import quirks
from stores.cluster import store_flags

pytestmark = pytest.mark.shared_cluster

MIB = 1 << 20
AT = {"Bucket": "data", "Key": "k"}
SMALL_PARTS = ["--attribute", "fs.s3a.multipart.size=5M"]


@pytest.mark.minio
def test_an_unquoted_condition_still_protects_an_outside_write(s3, bucket, proxy):
    quirks.match_only_unquoted_etags(proxy)
    first = s3.put_object(**AT, Body=b"first")["ETag"]
    second = s3.put_object(**AT, Body=b"second", IfMatch=first)["ETag"]
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("PutObject") as held:
        third = pool.submit(s3.put_object, **AT, Body=b"third", IfMatch=second)
        held.wait()
        bucket.put("k", b"outside")
    with fails("PreconditionFailed"):
        third.result()
    assert bucket.get("k") == b"outside"


@pytest.mark.own_cluster
def test_a_refused_condition_is_remembered_until_the_settings_change(cluster, connect, bucket, proxy):
    def create(*keys):
        s3 = connect(cluster).client()
        for key in keys:
            s3.put_object(Bucket="data", Key=key, Body=b"ours", IfNoneMatch="*")

    with quirks.refuse_conditions(proxy) as refusals:
        create(*"abcde")
        quirks.wait_until_recorded(cluster, "no-put-if-absent")
        assert "creating a small file can overwrite" in cluster.cli("fsadmin", "doctor")
        cluster.restart()
        create("f")
        bucket.put("taken", b"outside")
        with fails("PreconditionFailed"):
            create("taken")
    assert len(refusals.requests) == 1 and len(proxy.requests("PutObject")) == 7
    assert bucket.contents() == dict.fromkeys("abcdef", b"ours") | {"taken": b"outside"}

    cluster.cli("ns", "update", "data", *store_flags(proxy.endpoint))
    create("g")
    assert proxy.requests("PutObject", "g", quirks.is_conditional) and not quirks.recorded(cluster)


def test_other_refusals_never_disable_a_condition(s3, proxy):
    for status, code in [(412, "PreconditionFailed"), (403, "AccessDenied")]:
        with proxy.refuse("PutObject", status=status, code=code), fails(code):
            s3.put_object(**AT, Body=b"data", IfNoneMatch="*")
    assert all(map(quirks.is_conditional, proxy.requests("PutObject")))
    # The store also refuses the request without the condition, so it lacks something else.
    with proxy.refuse("PutObject", status=501, code="NotImplemented"), fails("NotImplemented"):
        s3.put_object(**AT, Body=b"data", IfNoneMatch="*")
    s3.put_object(**AT, Body=b"data", IfNoneMatch="*")
    assert quirks.is_conditional(proxy.requests("PutObject")[-1])


def test_a_client_learns_that_its_parts_must_be_equal(cluster, s3, proxy):
    quirks.require_equal_parts(proxy)
    with fails("InvalidPart"):
        Upload(s3, "k").put(1, bytes(5 * MIB)).put(2, bytes(5 * MIB + 1)).complete()
    quirks.wait_until_recorded(cluster, "equal-parts")


@pytest.mark.minio
def test_a_large_object_is_renamed_and_copied_in_one_request(cluster, s3, bucket, proxy):
    bucket.put("a", bytes(65 * MIB), Tagging="team=data")
    cluster.cli("fs", "mv", "/data/a", "/data/b")
    s3.copy_object(**AT, CopySource="data/b")
    assert len(proxy.requests("CopyObject")) == 2 and not proxy.requests("CreateMultipartUpload")
    assert bucket.client.get_object_tagging(Bucket=bucket.name, Key="k")["TagSet"] == [{"Key": "team", "Value": "data"}]
    cluster.cli("fs", "rm", "/data/b", "/data/k")


@pytest.mark.minio
def test_a_rename_survives_a_conflict_and_a_store_without_part_copies(start_cluster, bucket, proxy):
    data = os.urandom(41 * MIB)
    bucket.put("a", data)
    cluster = start_cluster(flags=SMALL_PARTS)
    conflicts = quirks.conflict_once(proxy)
    cluster.cli("fs", "mv", "/data/a", "/data/b")
    assert len(conflicts.requests) == 1
    proxy.clear()
    quirks.refuse_part_copies(proxy)
    cluster.cli("fs", "mv", "/data/b", "/data/c")
    cluster.cli("fs", "mv", "/data/c", "/data/d")
    assert bucket.contents() == {"d": data} and not bucket.open_uploads()
    assert len(proxy.requests("CreateMultipartUpload")) == 1
    quirks.wait_until_recorded(cluster, "no-part-copy")


def test_a_persist_starts_a_new_upload_after_a_conflict(start_cluster, connect, bucket, proxy):
    data = os.urandom(9 * MIB)
    conflicts = quirks.conflict_once(proxy)
    connect(start_cluster(flags=["--wPolicy", "5"])).client().put_object(**AT, Body=data)
    eventually(lambda: bucket.contents() == {"k": data} and not bucket.open_uploads(), 60, "the second upload")
    assert len(conflicts.requests) == 1


def test_a_conflict_makes_a_client_send_its_object_again(s3, bucket, proxy):
    data = os.urandom(9 * MIB)
    with quirks.conflict_once(proxy) as conflicts, fails("ServiceUnavailable"):
        s3.put_object(**AT, Body=data, IfNoneMatch="*")
    assert len(conflicts.requests) == 1
    with quirks.conflict_once(proxy) as conflicts, fails("ConditionalRequestConflict"):
        Upload(s3, "k").put(1, b"part").complete(IfNoneMatch="*")
    assert len(conflicts.requests) == 1
    s3.put_object(**AT, Body=data, IfNoneMatch="*")
    assert bucket.get("k") == data


@pytest.mark.minio
def test_a_completion_that_loses_to_an_outside_write_is_no_conflict(s3, bucket, proxy):
    upload = Upload(s3, "k").put(1, b"ours")
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("CompleteMultipartUpload") as held:
        completion = pool.submit(upload.complete, IfNoneMatch="*")
        held.wait()
        bucket.put("k", b"outside")
    with fails("PreconditionFailed"):
        completion.result()
    assert bucket.get("k") == b"outside"


@pytest.mark.minio
@pytest.mark.parametrize("headers", [{"x-goog-stored-content-encoding": "gzip"}, {}], ids=["announced", "silent"])
def test_a_compressed_object_is_read_as_stored(s3, bucket, proxy, headers):
    bucket.put("plain", b"text")
    assert s3.get_object(Bucket="data", Key="plain")["Body"].read() == b"text"
    assert not proxy.requests(where=lambda request: "accept-encoding" in request.headers)
    stored = gzip.compress(b"text" * 10_000)
    bucket.put("k", stored, ContentEncoding="gzip")
    quirks.decompress(proxy, bucket, "k", headers)
    assert s3.get_object(**AT, Range="bytes=3-9")["Body"].read() == stored[3:10]
    found = s3.get_object(**AT)
    assert (found["ContentEncoding"], found["Body"].read()) == ("gzip", stored)
    assert not proxy.requests(where=lambda request: "accept-encoding" in request.headers["authorization"])


@pytest.mark.moto
@pytest.mark.parametrize("kind", ["single", "multipart", "relayed"])
def test_a_write_with_a_lost_response_is_recognised_by_its_bytes(s3, bucket, proxy, kind):
    data = os.urandom(9 * MIB if kind == "multipart" else 100)
    quirks.use_opaque_etags(proxy)
    lost = proxy.refuse(quirks.WRITES, status=500, code="InternalError", times=1, after=True)
    if kind == "relayed":
        Upload(s3, "k").put(1, data).complete(IfNoneMatch="*")
    else:
        s3.put_object(**AT, Body=data, IfNoneMatch="*")
    assert lost.requests and bucket.get("k") == data


def test_an_outside_write_of_the_same_length_is_not_taken_for_ours(s3, bucket, proxy):
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("PutObject") as held:
        ours = pool.submit(s3.put_object, **AT, Body=b"inside", IfNoneMatch="*")
        held.wait()
        bucket.put("k", b"theirs")
        held.discard()
    assert ours.exception() and bucket.get("k") == b"theirs"
