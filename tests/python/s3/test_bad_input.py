"""Malformed, unsupported and interrupted requests change nothing."""

import base64
import hashlib
import socket

import pytest

from conftest import eventually
from s3.chunks import signed_chunks
from s3.gateway import MIB, Response, listed, read

pytestmark = pytest.mark.shared_cluster

DELETE = b"<Delete><Object><Key>d/k</Key></Object></Delete>"
WRONG_MD5 = {"Content-MD5": "A" * 22 + "=="}


@pytest.fixture
def intact(s3, bucket):
    s3.put_object(Bucket="data", Key="d/k", Body=b"old")
    yield
    assert (read(s3, "d/k"), listed(s3)[0], bucket.contents()) == (b"old", ["d/k"], {"d/k": b"old"})


def test_keys_that_a_tree_cannot_hold(gateway, intact):
    for code, keys in {
        "InvalidArgument": ["../k", "%2E%2E%2Fk", "d/./k", "d//k", "/d/k", "nul%00", "content/", "x_%24folder%24"],
        "KeyTooLongError": ["n" * 256, "name/" * 205 + "k"],
        "InvalidRequest": ["d", "d/k/below"],
        "InvalidURI": ["%FF"],
    }.items():
        for key in keys:
            canonical = "/data/" + key.replace("%2E", ".").replace("%2F", "/")
            request = gateway.sign("PUT", canonical, b"new").replace(canonical.encode(), f"/data/{key}".encode(), 1)
            with gateway.connect(request) as connection:
                assert Response.read(connection).code == code, key
    assert gateway.request("GET", "/../data/d/k").code == "InvalidBucketName"
    assert gateway.request("PUT", "/data/c", headers={"x-amz-copy-source": "data/../data/d/k"}).status == 400


def test_refused_headers(gateway, intact):
    for code, headers in [
        ("BadDigest", WRONG_MD5),
        ("BadDigest", {"x-amz-checksum-crc32c": "AAAAAA=="}),
        ("InvalidDigest", {"Content-MD5": "short"}),
        ("MetadataTooLarge", {"x-amz-meta-a": "v" * 2048}),
        ("RequestHeaderSectionTooLarge", {"x-other": "v" * 17000}),
        ("EntityTooLarge", {"Content-Length": str(6 << 30), "Expect": "100-continue"}),
        ("InvalidTag", {"x-amz-tagging": "a=1&a=2"}),
        ("NotImplemented", {"x-amz-server-side-encryption": "AES256"}),
        ("NotImplemented", {"x-amz-server-side-encryption-customer-algorithm": "AES256"}),
        ("NotImplemented", {"x-amz-object-lock-legal-hold": "ON"}),
        ("NotImplemented", {"x-amz-acl": "public-read"}),
        ("NotImplemented", {"x-amz-grant-read": "id=ann"}),
        ("NotImplemented", {"x-amz-write-offset-bytes": "3"}),
        ("NotImplemented", {"x-amz-checksum-unknown": "AAAA"}),
    ]:
        assert gateway.request("PUT", "/data/d/k", b"new", headers).code == code, headers


def test_refused_operations_and_documents(gateway, intact):
    for code, *request in [
        ("NotImplemented", "PUT", "/data?versioning", b"<VersioningConfiguration/>"),
        ("NotImplemented", "PUT", "/data/d/k?acl"),
        ("NotImplemented", "PUT", "/data/d/k?renameObject"),
        ("NotImplemented", "PUT", "/data/d/k?partNumber=1"),
        ("NotImplemented", "PUT", "/data/d/k?x-amz-acl=public-read"),
        ("InvalidArgument", "DELETE", "/data/d/k?versionId=1"),
        ("NotImplemented", "DELETE", "/data/d/k", b"", {"If-Match": '"other"'}),
        ("MalformedPOSTRequest", "POST", "/data", b"form", {"Content-Type": "multipart/form-data; boundary=b"}),
        ("InvalidArgument", "GET", "/data?max-keys=-1"),
        ("InvalidArgument", "GET", "/data?list-type=2&continuation-token=%21"),
        ("InvalidRequest", "GET", "/data/d/k?response-content-type=a%0D%0Ab"),
        ("MalformedXML", "POST", "/data?delete", DELETE[:-3]),
        ("MalformedXML", "POST", "/data?delete", DELETE[:8] + DELETE[8:-9] * 1001 + DELETE[-9:]),
        ("MaxMessageLengthExceeded", "POST", "/data?delete", DELETE + b" " * 4 * MIB),
        ("BadDigest", "POST", "/data?delete", DELETE, WRONG_MD5),
        ("XAmzContentSHA256Mismatch", "POST", "/data?delete", DELETE, {}, "0" * 64),
        ("XAmzContentSHA256Mismatch", "PUT", "/data/d/k", b"new", {}, "0" * 64),
        ("XAmzContentSHA256Mismatch", "PUT", "/data/d/k", b"", {}, "0" * 64),
        ("XAmzContentSHA256Mismatch", "PUT", "/data/marker/", b"", {}, "0" * 64),
    ]:
        assert gateway.request(*request).code == code, request[:2]


def test_a_presigned_request_must_match_its_payload_hash(gateway, intact):
    url = gateway.client(signature_version="s3v4").generate_presigned_url(
        "put_object", {"Bucket": "data", "Key": "d/k"}
    )
    headers = {"x-amz-content-sha256": hashlib.sha256(b"old").hexdigest()}
    assert gateway.unsigned("PUT", url, b"old", headers).status == 200
    assert gateway.unsigned("PUT", url, b"new", headers).code == "XAmzContentSHA256Mismatch"


@pytest.mark.own_cluster
def test_short_body_and_dropped_connection(gateway, bucket, intact):
    request = gateway.sign("PUT", "/data/d/k", bytes(10 * MIB), payload="UNSIGNED-PAYLOAD")[:-1]
    gateway.connect(request).close()
    with gateway.connect(request) as connection:
        connection.shutdown(socket.SHUT_WR)
        assert Response.read(connection).code == "IncompleteBody"
    eventually(lambda: not gateway.metric("reserved_bytes") and not bucket.open_uploads(), 60, "the writes to abort")


def test_unsigned_chunks_with_a_trailer(gateway, intact):
    def put(data, length, trailer):
        headers = {"x-amz-decoded-content-length": str(length), "x-amz-trailer": "x-amz-checksum-sha1"}
        body = b"%x\r\n%s\r\n0\r\n%s\r\n" % (len(data), data, trailer)
        return gateway.request("PUT", "/data/d/k", body, headers, "STREAMING-UNSIGNED-PAYLOAD-TRAILER")

    trailer = b"x-amz-checksum-sha1:%s\r\n" % base64.b64encode(hashlib.sha1(b"old").digest())
    assert put(b"old", 3, trailer).status == 200
    assert put(b"new", 3, trailer).code == "BadDigest"
    for length, end in [(3, b""), (2, trailer), (4, trailer)]:
        assert put(b"new", length, end).code == "IncompleteBody"
    for body in [b"x\r\n", b"2\r\nnew\r\n", b"3\nnew\r\n", b"f" * 17 + b"\r\n", b"0" * 2000, b"9\r\nnew"]:
        headers = {"x-amz-decoded-content-length": "3", "x-amz-trailer": "x-amz-checksum-sha1"}
        response = gateway.request("PUT", "/data/d/k", body, headers, "STREAMING-UNSIGNED-PAYLOAD-TRAILER")
        assert b"aws-chunked body is malformed" in response.body, body


def test_signed_chunks(gateway, intact):
    request = signed_chunks(gateway, "/data/d/k", [b"ol", b"d"])
    trailed = signed_chunks(gateway, "/data/d/k", [b"old"], trailer=True)
    with gateway.connect() as connection:
        for code, data in [
            (None, request),
            (None, trailed),
            ("SignatureDoesNotMatch", request.replace(b"\nol\r", b"\nne\r")),
            ("SignatureDoesNotMatch", request.replace(b"\n1;chunk-signature=", b"\n1;chunk-signature=0")[:-1]),
            ("SignatureDoesNotMatch", trailed.replace(b"x-amz-checksum-sha1:", b"x-amz-checksum-sha2:")),
            ("SignatureDoesNotMatch", trailed.replace(b"x-amz-trailer-signature", b"x-amz-trailer-different")),
        ]:
            connection.sendall(data)
            assert Response.read(connection).code == code


def test_non_ascii_headers_stay_text(gateway):
    assert gateway.request("PUT", "/data/k", b"1", {"x-amz-meta-a": "é"}).status == 200
    assert gateway.request("HEAD", "/data/k").headers["x-amz-meta-a"] == "=?UTF-8?B?w6k=?="
