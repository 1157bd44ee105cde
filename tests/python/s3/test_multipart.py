"""Multipart uploads."""

import base64
import contextlib
import dataclasses
import getpass
import hashlib
import http.client
import io
import random
import zlib
from xml.etree import ElementTree

import pytest

from conftest import eventually
from s3.gateway import MIB, Endpoint, Upload, fails, listed, proxy_process, read

PART = random.Random(1).randbytes(5 * MIB)


def used_bytes(cluster):
    return int(cluster.cli("fs", "getUsedBytes").split()[-1])


def test_managed_transfers(s3, bucket):
    s3.upload_fileobj(io.BytesIO(PART * 2), "data", "k", {"Metadata": {"a": "1"}})
    s3.copy({"Bucket": "data", "Key": "k"}, "data", "copy")
    s3.download_fileobj("data", "copy", received := io.BytesIO())
    assert received.getvalue() == bucket.get("k") == bucket.get("copy") == PART * 2
    assert bucket.head("k")["Metadata"] == {"a": "1"}
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="data")


def test_failed_completions_keep_the_object_and_the_parts(s3, bucket):
    s3.put_object(Bucket="data", Key="k", Body=b"old")
    upload = Upload(s3, "k", ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
    upload.put(10000, b"end").put(2, b"replaced").put(2, PART).put(1, b"small")
    pages = s3.get_paginator("list_parts").paginate(**upload.at, MaxParts=2)
    assert list(pages.search("Parts[].[PartNumber, Size]")) == [[1, 5], [2, len(PART)], [10000, 3]]
    with fails("InvalidArgument"):
        upload.put(10001, b"")
    for code, numbers, arguments in [
        ("EntityTooSmall", [1, 2], {}),
        ("InvalidPartOrder", [2, 1], {}),
        ("InvalidPart", [2, 3], {}),
        ("PreconditionFailed", [2], {"IfNoneMatch": "*"}),
        ("BadDigest", [1], {"ChecksumCRC32": "AAAAAA=="}),
    ]:
        with fails(code):
            upload.complete(*numbers, **arguments)
    assert (read(s3, "k"), listed(s3)[0], bucket.keys()) == (b"old", ["k"], ["k"])
    crc = base64.b64encode(zlib.crc32(PART + b"end").to_bytes(4, "big")).decode()
    etag = hashlib.md5(hashlib.md5(PART).digest() + hashlib.md5(b"end").digest()).hexdigest()
    for _retry in range(2):
        assert upload.complete(2, 10000, ChecksumCRC32=crc)["ETag"] == f'"{etag}-2"'
    assert read(s3, "k") == bucket.get("k") == PART + b"end"
    with fails("NoSuchUpload"):
        upload.put(1, b"late")


def test_parts_must_fit_in_the_cache_but_need_no_second_copy_there(start_cluster, connect, bucket):
    s3 = connect(start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "16MB"})).client()
    upload = Upload(s3, "k").put(1, PART).put(2, PART)
    with fails("InsufficientStorage"):
        upload.put(3, PART * 2)
    upload.complete()
    assert bucket.get("k") == PART * 2


def test_uploads_are_listed_in_key_order(s3):
    uploads = [Upload(s3, key).at for key in ["z", "d/1", "a", "d/2", "a"]]
    pages = s3.get_paginator("list_multipart_uploads").paginate(Bucket="data", Delimiter="/", MaxUploads=1)
    result = pages.build_full_result()
    assert [it["UploadId"] for it in result["Uploads"]] == [uploads[n]["UploadId"] for n in [2, 4, 0]]
    assert result["CommonPrefixes"] == [{"Prefix": "d/"}]
    for wrong in [{"Key": "a"}, {"UploadId": "../data"}]:
        with fails("NoSuchUpload"):
            s3.abort_multipart_upload(**uploads[0] | wrong)


@pytest.mark.parametrize("end", ["abort", pytest.param("expiry", marks=pytest.mark.full)])
def test_unfinished_uploads_free_their_space(cluster, connect, end):
    gateway = connect(cluster)
    upload = Upload(gateway.client(), "k").put(1, PART)
    eventually(lambda: used_bytes(cluster) >= len(PART), 60, "the part to be counted")
    if end == "abort":
        upload.client.abort_multipart_upload(**upload.at)
    else:
        cluster.overrides["goosefs.master.staging.lifetime"] = "1s"
        cluster.restart()
    with proxy_process(cluster, cluster.address) as (_, port):
        s3 = dataclasses.replace(gateway, port=port).client()
        eventually(lambda: "Uploads" not in s3.list_multipart_uploads(Bucket="data"), 90, "the upload to go")
    eventually(lambda: used_bytes(cluster) == 0, 60, "the part to be freed")


def test_upload_survives_a_gateway_restart_and_a_master_failover(group):
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        gateway = Endpoint.create_key(group.run, port, getpass.getuser())
        gateway.client().create_bucket(Bucket="data")
        upload = Upload(gateway.client(), "k").put(1, PART)
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        upload.client = dataclasses.replace(gateway, port=port).client()
        upload.put(2, PART[::-1])
        group.kill(group.leader())
        upload.put(3, b"end").complete()
        assert read(upload.client, "k") == (group.directory / "ufs/data/k").read_bytes() == PART + PART[::-1] + b"end"


def test_slow_completion_keeps_the_connection_alive(s3, gateway, proxy, bucket):
    upload = Upload(s3, "k").put(1, b"1")
    part = f"<Part><PartNumber>1</PartNumber><ETag>{upload.parts[1]}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    request = gateway.sign("POST", f"/data/k?uploadId={upload.at['UploadId']}", body)
    with contextlib.ExitStack() as stack:
        with proxy.hold("PutObject"):
            response = http.client.HTTPResponse(stack.enter_context(gateway.connect(request)))
            response.begin()
        assert ElementTree.fromstring(response.read()).findtext("{*}ETag").endswith('-1"')
    assert bucket.get("k") == b"1"
