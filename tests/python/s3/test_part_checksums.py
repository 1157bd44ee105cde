"""Once a store has confirmed a part, it verifies the CRC32C of later ones, and its ETag replaces the gateway's MD5."""

import base64
import dataclasses
import hashlib
import os
import random

import pytest

from s3.gateway import MIB, Upload, fails, proxy_process, read
from stores.proxy import Handler

pytestmark = [pytest.mark.shared_cluster, pytest.mark.minio]

FIRST = random.Random(1).randbytes(5 * MIB)
LAST = random.Random(2).randbytes(MIB + 70_001)
LAST_CRC32C = "T4h60Q=="


def has_trailer(request):
    return request.headers.get("x-amz-trailer") == "x-amz-checksum-crc32c"


def trailers(proxy):
    return [has_trailer(request) for request in proxy.requests("UploadPart")]


def etag(data):
    return f'"{hashlib.md5(data).hexdigest()}"'


def finish(upload, bucket):
    """Sends the last part, completes the upload, and checks the ETags and the content."""
    assert upload.put(2, LAST).parts[2] == etag(LAST)
    assert upload.complete()["ETag"] == bucket.client.head_object(Bucket=bucket.name, Key="k")["ETag"]
    assert read(upload.client, "k") == bucket.get("k") == FIRST + LAST


def test_the_store_verifies_the_crc_of_later_parts_and_the_object_is_cached(s3, bucket, proxy):
    finish(Upload(s3, "k").put(1, FIRST), bucket)
    assert trailers(proxy) == [False, True]
    assert proxy.requests("GetObject") == []


def test_the_digests_of_the_client_are_still_verified(s3, bucket, proxy):
    upload = Upload(s3, "k").put(1, FIRST).put(2, LAST)
    md5 = base64.b64encode(hashlib.md5(LAST).digest()).decode()
    for wrong in [{"ContentMD5": md5}, {"ChecksumCRC32": "AAAAAA=="}]:
        with fails("BadDigest"):
            s3.upload_part(**upload.at, PartNumber=2, Body=LAST[::-1], **wrong)
    assert s3.upload_part(**upload.at, PartNumber=2, Body=LAST, ContentMD5=md5)["ETag"] == etag(LAST)
    upload.complete()
    assert bucket.get("k") == FIRST + LAST
    assert len(proxy.requests("UploadPart")) == 3


def test_a_part_that_is_corrupted_on_its_way_to_the_store_is_sent_again(s3, bucket, proxy, monkeypatch):
    read_body = Handler.read_body

    def flip_a_bit(handler):
        body = bytearray(read_body(handler))
        if has_trailer(handler):
            body[1000] ^= 1
        return bytes(body)

    monkeypatch.setattr(Handler, "read_body", flip_a_bit)
    finish(Upload(s3, "k").put(1, FIRST), bucket)
    assert [request.status for request in proxy.requests("UploadPart")] == [200, 400, 200]


@pytest.mark.parametrize("fault", ["refuses-trailers", "ignores-trailers", "begins-to-use-kms", "fails-once"])
def test_a_part_whose_crc_is_not_confirmed_is_sent_again_with_its_md5(s3, bucket, proxy, fault):
    upload = Upload(s3, "k").put(1, FIRST)
    headers = {"ETag": etag(b"other bytes")}
    if fault == "refuses-trailers":
        proxy.refuse("UploadPart", where=has_trailer, status=501, code="NotImplemented")
    elif fault == "fails-once":
        proxy.refuse("UploadPart", where=has_trailer, status=500, code="InternalError", times=1)
    else:
        if fault == "begins-to-use-kms":
            headers |= {"x-amz-checksum-crc32c": LAST_CRC32C, "x-amz-server-side-encryption": "aws:kms"}
        proxy.respond("UploadPart", where=has_trailer, headers=headers)
    assert upload.put(2, LAST).parts[2] == etag(LAST)
    finish(upload, bucket)
    # A bucket whose ETags are no MD5 sums gets the MD5 with each later part too.
    has_md5 = ["content-md5" in request.headers for request in proxy.requests("UploadPart")]
    assert has_md5 == [False, False, True, fault == "begins-to-use-kms"]
    assert trailers(proxy) == [False, True, False, fault == "fails-once"]


def test_an_unknown_store_gets_no_trailers(s3, bucket, proxy):
    proxy.respond("UploadPart", headers={"ETag": etag(FIRST), "Server": "other"}, after=True, times=1)
    finish(Upload(s3, "k").put(1, FIRST), bucket)
    assert trailers(proxy) == [False, False]


@pytest.mark.own_cluster
@pytest.mark.parametrize("old", ["gateway", "worker"])
def test_parts_pass_between_this_release_and_the_previous_one(start_cluster, connect, bucket, proxy, old_binary, old):
    cluster = start_cluster(binary=old_binary) if old == "worker" else start_cluster()
    endpoint = connect(cluster)
    cluster.binary = old_binary if old == "gateway" else os.environ["GOOSEFS_BIN"]
    with proxy_process(cluster, cluster.address) as (_, port):
        finish(Upload(dataclasses.replace(endpoint, port=port).client(), "k").put(1, FIRST), bucket)
    assert trailers(proxy) == [False, True]
