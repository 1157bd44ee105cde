"""CopyObject and UploadPartCopy: the store copies within itself, and other data streams through the gateway."""

import base64
import concurrent.futures
import getpass
import hashlib
import random
import zlib

import pytest

from s3.gateway import MIB, Upload, fails, read
from stores.s3 import Bucket

pytestmark = pytest.mark.shared_cluster

DATA = random.Random(2).randbytes(6 * MIB)
SOURCE = {"Bucket": "data", "Key": "source"}
SMALL_CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "8MB"}
ATTRIBUTES = {"ContentType": "text/old", "Metadata": {"old": "1"}, "Tagging": "old=1"}
REPLACE_METADATA = {"MetadataDirective": "REPLACE", "ContentType": "text/new", "Metadata": {"new": "1"}}
REPLACE_TAGS = {"TaggingDirective": "REPLACE", "Tagging": "new=a%20b%3D"}
STORE_COPIES = ("CopyObject", "UploadPartCopy")


def moved_bytes(proxy):
    return sum(request.request_bytes + request.response_bytes for request in proxy.requests())


def attributes(bucket, key):
    head, tags = bucket.head(key), bucket.client.get_object_tagging(Bucket=bucket.name, Key=key)["TagSet"]
    return head["ContentType"], head["Metadata"], {tag["Key"]: tag["Value"] for tag in tags}


def copy(s3, key="copy", **arguments):
    return s3.copy_object(Bucket="data", Key=key, CopySource=SOURCE, **arguments)["CopyObjectResult"]


def copy_part(upload, number, source=SOURCE, **arguments):
    response = upload.client.upload_part_copy(**upload.at, PartNumber=number, CopySource=source, **arguments)
    upload.parts[number] = response["CopyPartResult"]["ETag"]
    return upload


@pytest.mark.parametrize(("repeats", "operation"), [(2, "CopyObject"), (7, "UploadPartCopy")])
def test_the_store_copies_with_the_requested_attributes(start_cluster, connect, bucket, proxy, repeats, operation):
    # With this part size, the store copies in parts above 40 MiB.
    s3 = connect(start_cluster(SMALL_CACHE, ["--attribute", "fs.s3a.multipart.size=5MB"])).client()
    bucket.put("source", DATA * repeats, **ATTRIBUTES)
    for arguments, expected in [
        ({}, ("text/old", {"old": "1"}, {"old": "1"})),
        (REPLACE_METADATA, ("text/new", {"new": "1"}, {"old": "1"})),
        (REPLACE_TAGS, ("text/old", {"old": "1"}, {"new": "a b="})),
        (REPLACE_METADATA | {"TaggingDirective": "REPLACE"}, ("text/new", {"new": "1"}, {})),
    ]:
        result, head = copy(s3, **arguments), s3.head_object(Bucket="data", Key="copy")
        assert attributes(bucket, "copy") == expected
        assert (head["ContentType"], head["Metadata"], head["ContentLength"]) == (*expected[:2], len(DATA) * repeats)
        assert result["ETag"] == head["ETag"] == f'"{hashlib.md5(DATA * repeats).hexdigest()}"'
    assert {request.operation for request in proxy.requests(STORE_COPIES)} == {operation}
    assert moved_bytes(proxy) < 100_000 and len(proxy.requests()) < 4 * 15
    assert read(s3, "copy") == bucket.get("copy") == DATA * repeats
    assert not bucket.client.list_multipart_uploads(Bucket=bucket.name, Prefix="copy").get("Uploads")


@pytest.mark.parametrize("data", [DATA, b""], ids=["large", "empty"])
def test_a_copy_onto_itself_keeps_the_tags_and_the_cached_blocks(s3, bucket, proxy, data):
    bucket.put("source", data, **ATTRIBUTES)
    assert read(s3, "source") == data
    proxy.clear()
    copy(s3, "source", **REPLACE_METADATA)
    assert attributes(bucket, "source") == ("text/new", {"new": "1"}, {"old": "1"})
    copy(s3, "source", **REPLACE_TAGS)
    assert attributes(bucket, "source") == ("text/new", {"new": "1"}, {"new": "a b="})
    assert read(s3, "source") == data and moved_bytes(proxy) < 100_000


def test_a_change_of_tags_by_a_copy_keeps_another_programs_headers(s3, bucket):
    s3.put_object(Bucket="data", Key="source", Body=b"data", ContentType="text/old")
    at = {"Bucket": bucket.name, "Key": "source"}
    bucket.client.copy_object(**at, CopySource=at, **REPLACE_METADATA)
    copy(s3, "source", **REPLACE_TAGS)
    assert attributes(bucket, "source") == ("text/new", {"new": "1"}, {"new": "a b="})


@pytest.mark.parametrize(
    ("data", "key", "arguments"),
    [
        (b"data", "copy", {}),
        (b"data", "copy", {"ChecksumAlgorithm": "SHA256"}),
        (b"", "copy", {}),
        (b"data", "source", REPLACE_TAGS),
        (b"data", "source", {"TaggingDirective": "REPLACE"}),
    ],
    ids=["in the store", "streamed", "empty", "new tags", "no tags"],
)
def test_a_copy_has_the_current_headers_of_its_source(s3, bucket, data, key, arguments):
    s3.put_object(**SOURCE, Body=data, **ATTRIBUTES)
    at = {"Bucket": bucket.name, "Key": "source"}
    bucket.client.copy_object(**at, CopySource=at, **REPLACE_METADATA)
    copy(s3, key, **arguments)
    for head in [bucket.head(key), s3.head_object(Bucket="data", Key=key)]:
        assert (head["ContentType"], head["Metadata"]) == ("text/new", {"new": "1"})


@pytest.mark.minio
@pytest.mark.parametrize("in_parts", [False, True])
def test_a_source_that_changes_during_a_copy_is_copied_whole(s3, bucket, proxy, in_parts):
    bucket.put("source", b"old")
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold(STORE_COPIES, times=1) as held:
        done = pool.submit(lambda: copy_part(Upload(s3, "copy"), 1).complete() if in_parts else copy(s3))
        held.wait()
        bucket.put("source", b"longer than before")
    done.result()
    assert read(s3, "copy") == bucket.get("copy") == b"longer than before"


@pytest.mark.minio
def test_a_conditional_copy_does_not_replace_a_direct_write(gateway, bucket, proxy):
    bucket.put("source", b"ours")
    headers = {"x-amz-copy-source": "data/source", "If-None-Match": "*"}
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("CompleteMultipartUpload") as held:
        response = pool.submit(gateway.request, "PUT", "/data/copy", headers=headers)
        held.wait()
        bucket.put("copy", b"theirs")
    assert (response.result().code, bucket.get("copy")) == ("PreconditionFailed", b"theirs")
    assert gateway.request("PUT", "/data/free", headers=headers).code is None and bucket.get("free") == b"ours"


def test_the_store_copies_parts(start_cluster, connect, bucket, proxy):
    s3 = connect(start_cluster(SMALL_CACHE)).client()
    bucket.put("source", DATA)
    upload = copy_part(copy_part(Upload(s3, "copy"), 1), 2, CopySourceRange=f"bytes=7-{5 * MIB + 7}").put(3, b"end")
    assert [part["Size"] for part in s3.list_parts(**upload.at)["Parts"]] == [len(DATA), 5 * MIB + 1, 3]
    upload.complete()
    assert moved_bytes(proxy) < 100_000
    assert read(s3, "copy") == bucket.get("copy") == DATA + DATA[7 : 5 * MIB + 8] + b"end"


def test_copies_across_stores_stream_through_a_small_cache(start_cluster, connect, bucket, proxy, s3_server):
    cluster, other = start_cluster(SMALL_CACHE), Bucket(s3_server)
    cluster.mount("other", f"s3://{other.name}/", proxy.endpoint)
    s3 = connect(cluster).client()
    bucket.put("source", DATA * 3, Metadata={"old": "1"})
    s3.copy_object(Bucket="other", Key="whole", CopySource=SOURCE)
    copy_part(copy_part(Upload(s3, "parts", "other"), 1), 2, CopySourceRange="bytes=1-2").complete()
    assert other.contents() == {"whole": DATA * 3, "parts": DATA * 3 + DATA[1:3]}
    assert other.head("whole")["Metadata"] == {"old": "1"} and proxy.requests(STORE_COPIES) == []


def test_copies_stream_if_the_store_has_none(s3, bucket, proxy):
    bucket.put("source", b"content")
    proxy.refuse(STORE_COPIES, status=501, code="NotImplemented")
    copy(s3)
    copy_part(Upload(s3, "parts"), 1).complete()
    assert bucket.get("copy") == bucket.get("parts") == b"content"


def test_a_refused_copy_changes_nothing(s3, bucket, proxy):
    bucket.put_many({"source": b"new", "copy": b"old"})
    with proxy.refuse("CopyObject"), fails("AccessDenied"):
        copy(s3)
    assert read(s3, "copy") == bucket.get("copy") == b"old"


def test_a_copy_has_the_requested_checksum(s3, proxy):
    s3.put_object(**SOURCE, Body=b"content", ChecksumAlgorithm="CRC32")
    crc, sha = zlib.crc32(b"content").to_bytes(4, "big"), hashlib.sha256(b"content").digest()
    assert copy(s3, ChecksumAlgorithm="CRC32")["ChecksumCRC32"] == base64.b64encode(crc).decode()
    assert copy(s3, ChecksumAlgorithm="SHA256")["ChecksumSHA256"] == base64.b64encode(sha).decode()
    assert len(proxy.requests("CopyObject")) == 1


@pytest.mark.parametrize("is_streamed", [False, True])
def test_a_copy_keeps_the_checksum_of_its_source(s3, proxy, is_streamed):
    if is_streamed:
        proxy.refuse(STORE_COPIES, status=501, code="NotImplemented")
    for data in [b"content", b""]:
        s3.put_object(**SOURCE, Body=data, ChecksumAlgorithm="SHA256")
        expected = base64.b64encode(hashlib.sha256(data).digest()).decode()
        for key in ["copy", "source"]:
            result = copy(s3, key, **REPLACE_METADATA)
            head = s3.head_object(Bucket="data", Key=key, ChecksumMode="ENABLED")
            assert result["ChecksumSHA256"] == head["ChecksumSHA256"] == expected
    assert is_streamed or [request.status for request in proxy.requests("CopyObject")] == [200, 200]


def test_copies_and_parts_have_their_users_permissions(cluster, connect, bucket):
    root, ann = (connect(cluster, user).client() for user in [getpass.getuser(), "ann"])
    cluster.cli("fs", "chmod", "777", "/data")
    root.put_object(**SOURCE, Body=b"secret")
    upload = Upload(ann, "parts").put(1, b"1")
    copy(ann)
    with fails("AccessDenied"):
        copy(ann, "source", **REPLACE_METADATA)
    cluster.cli("fs", "chmod", "600", "/data/source")
    for denied in [lambda: copy(ann, "second"), lambda: copy_part(upload, 2)]:
        with fails("AccessDenied"):
            denied()
    cluster.cli("fs", "chmod", "755", "/data")
    with fails("AccessDenied"):
        upload.complete()
    assert bucket.keys() == ["copy", "source"]
