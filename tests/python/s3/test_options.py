"""Options in the query of a presigned URL, and header values that S3 does not validate."""

import base64
import hashlib

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest

from s3.gateway import Upload, read
from stores.s3 import REGION

pytestmark = pytest.mark.shared_cluster

AT = {"Bucket": "data", "Key": "k"}


def presign(gateway, method, target):
    """Signs the query as it is, like the SDKs that move headers there."""
    request = botocore.awsrequest.AWSRequest(method, gateway.url + target)
    credentials = botocore.credentials.Credentials(gateway.key_id, gateway.secret)
    botocore.auth.S3SigV4QueryAuth(credentials, "s3", REGION).add_auth(request)
    return request.url


def sha256(data):
    return base64.b64encode(hashlib.sha256(data).digest()).decode().translate({43: "%2B", 47: "%2F", 61: "%3D"})


def test_only_the_checksum_that_an_sdk_adds_for_an_unknown_body_is_ignored(gateway, s3):
    part = f"partNumber=1&uploadId={Upload(s3, 'k').at['UploadId']}&"
    for query, code in [
        ("x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32", None),
        (f"x-amz-checksum-sha256={sha256(b'')}&x-amz-sdk-checksum-algorithm=SHA256", None),
        (f"x-amz-checksum-sha256={sha256(b'body')}", None),
        (f"x-amz-checksum-sha256={sha256(b'')}", "BadDigest"),
        (f"x-amz-checksum-sha256={sha256(b'other')}&x-amz-sdk-checksum-algorithm=SHA256", "BadDigest"),
    ]:
        for target in [f"/data/k?{query}", f"/data/k?{part}{query}"]:
            assert gateway.unsigned("PUT", presign(gateway, "PUT", target), b"body").code == code, target
    assert read(s3, "k") == b"body"


def test_options_in_the_query_act_as_headers(gateway, s3, bucket):
    url = presign(gateway, "PUT", "/data/k?X-Amz-Meta-Note=a%20b&x-amz-tagging=t%3D1&x-amz-acl=private")
    assert gateway.unsigned("PUT", url, b"body").status == 200
    assert gateway.unsigned("PUT", presign(gateway, "PUT", "/data/copy?x-amz-copy-source=data%2Fk")).status == 200
    assert (bucket.get("copy"), bucket.head("copy")["Metadata"]) == (b"body", {"note": "a b"})
    assert s3.get_object_tagging(**AT)["TagSet"] == [{"Key": "t", "Value": "1"}]
    for query, code in [
        ("x-amz-acl=public-read", "NotImplemented"),
        ("x-amz-meta-a=1&X-Amz-Meta-A=2", "InvalidArgument"),
        ("x-amz-meta-a=1%0D%0A2", "InvalidArgument"),
    ]:
        assert gateway.unsigned("PUT", presign(gateway, "PUT", f"/data/k?{query}"), b"new").code == code
    assert gateway.unsigned("GET", presign(gateway, "GET", "/data/k?x-amz-expected-bucket-owner=1")).body == b"body"


@pytest.mark.parametrize("version", [None, "s3v4"])
def test_the_holder_of_a_url_cannot_add_options(gateway, bucket, version):
    bucket.put("private", b"secret")
    url = gateway.client(signature_version=version).generate_presigned_url("put_object", AT)
    for option in ["x-amz-copy-source=data%2Fprivate", "X-Amz-Copy-Source=data%2Fprivate", "%78-amz-meta-a=1"]:
        assert gateway.unsigned("PUT", f"{url}&{option}").code == "SignatureDoesNotMatch"
    assert bucket.keys() == ["private"]


def test_boto3s_default_url_carries_metadata(gateway, s3, bucket):
    url = s3.generate_presigned_url("put_object", AT | {"Metadata": {"note": "a b"}, "ContentType": "a/b"})
    assert gateway.unsigned("PUT", url, b"body", {"Content-Type": "a/b"}).status == 200
    assert (bucket.head("k")["Metadata"], bucket.head("k")["ContentType"]) == ({"note": "a b"}, "a/b")


@pytest.mark.moto  # MinIO does not keep these values.
@pytest.mark.parametrize("expires", ["0", "-1", "Thu, 1 Dec 2044 16:00:00 +0000"])
def test_expires_need_not_be_a_date(gateway, expires):
    headers = {"Expires": expires}
    assert gateway.request("PUT", "/data/k", b"1", headers).status == 200
    assert gateway.request("POST", "/data/k?uploads", headers=headers).status == 200
    copy = {"x-amz-copy-source": "data/k", "x-amz-metadata-directive": "REPLACE"}
    assert gateway.request("PUT", "/data/copy", headers=headers | copy).status == 200
    assert [gateway.request("HEAD", f"/data/{key}").headers["expires"] for key in ["k", "copy"]] == [expires] * 2
    assert gateway.request("GET", "/data/k?response-expires=0").headers["expires"] == "0"


def test_content_headers_and_metadata_are_text(gateway):
    headers = {"Content-Type": "no type", "Content-Disposition": "inline; filename=é", "x-amz-meta-a": "=?x?y?z?="}
    assert gateway.request("PUT", "/data/k", b"1", headers).status == 200
    returned = gateway.request("HEAD", "/data/k").headers
    assert {name: returned[name].encode("latin-1").decode() for name in headers} == headers
    overridden = gateway.request("GET", "/data/k?response-content-disposition=%C3%BC").headers
    assert overridden["Content-Disposition"].encode("latin-1").decode() == "ü"


def test_reads_ignore_what_they_cannot_parse_unless_it_is_a_guard(gateway, bucket):
    bucket.put("k", b"whole")
    for headers in [{"If-Modified-Since": "0"}, {"Range": "bytes=0-0,2-2"}, {"Range": "lines=1"}]:
        response = gateway.request("GET", "/data/k", headers=headers)
        assert (response.status, response.body) == (200, b"whole")
    assert gateway.request("GET", "/data/k", headers={"If-Unmodified-Since": "0"}).code == "InvalidArgument"
