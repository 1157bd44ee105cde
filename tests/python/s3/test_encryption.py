"""A request for server-side encryption is accepted only if the namespace does what it asks."""

import pytest

from s3.gateway import MIB, Upload, fails

AT = {"Bucket": "data", "Key": "k"}
AES = {"ServerSideEncryption": "AES256"}
KMS = {"ServerSideEncryption": "aws:kms"}
ALGORITHM = "fs.s3a.encryption.algorithm"


def attributes(*properties):
    return [word for text in properties for word in ["--attribute", text]]


@pytest.mark.parametrize(
    "properties, asked, other",
    [
        ([f"{ALGORITHM}=AES256"], AES, KMS),
        (["goosefs.underfs.s3.server.side.encryption.enabled=true"], AES, KMS),
        ([f"{ALGORITHM}=AES256", "fs.s3a.bucket.{}.encryption.algorithm=SSE-KMS"], KMS, AES),
    ],
)
def test_the_namespaces_own_encryption_is_accepted(start_cluster, connect, bucket, properties, asked, other):
    s3 = connect(start_cluster(flags=attributes(*(text.format(bucket.name) for text in properties)))).client()
    algorithm = asked["ServerSideEncryption"]
    assert s3.put_object(Bucket=bucket.name, Key="k", Body=b"1", **asked)["ServerSideEncryption"] == algorithm
    s3.copy_object(Bucket="data", Key="copy", CopySource=AT, **asked)
    Upload(s3, "parts", **asked).put(1, bytes(5 * MIB)).put(2, b"end").complete()
    assert [bucket.head(key)["ServerSideEncryption"] for key in ["k", "copy", "parts"]] == [algorithm] * 3
    for refused in [other, asked | {"SSEKMSKeyId": "another"}, asked | {"SSEKMSEncryptionContext": "e30="}]:
        with fails("NotImplemented"):
            s3.put_object(**AT, Body=b"2", **refused)
    with fails("NoSuchBucket"):
        s3.put_object(Bucket="missing", Key="k", **asked)
    assert bucket.get("k") == b"1"


def test_encryption_is_refused_where_it_would_not_happen(start_cluster, connect, bucket, proxy):
    cluster = start_cluster(flags=attributes(f"{ALGORITHM}=AES256"), prefix="encrypted")
    cluster.mount("plain", f"s3://{bucket.name}/plain", proxy.endpoint)
    s3 = connect(cluster).client()
    s3.create_bucket(Bucket="local")
    s3.put_object(Bucket=bucket.name, Key="encrypted/k", **AES)
    cluster.cli("ns", "setPolicy", "--wPolicy", "MUST_CACHE", "data")
    for name, key in [("plain", "k"), (bucket.name, "plain/k"), ("local", "k"), ("data", "new")]:
        for call in [s3.put_object, s3.create_multipart_upload]:
            with fails("NotImplemented") as failure:
                call(Bucket=name, Key=key, **AES)
            failure.match("configure the same encryption on the namespace")
    assert bucket.contents() == {"encrypted/k": b""}


@pytest.mark.parametrize("endpoint, code", [("gateway", "InvalidRequest"), ("https_gateway", "NotImplemented")])
def test_a_customer_key_is_refused(request, bucket, endpoint, code):
    s3 = request.getfixturevalue(endpoint).client()
    key = "k" * 32
    with fails(code):
        s3.put_object(**AT, Body=b"1", SSECustomerAlgorithm="AES256", SSECustomerKey=key)
    with fails(code):
        s3.copy_object(**AT, CopySource=AT, CopySourceSSECustomerAlgorithm="AES256", CopySourceSSECustomerKey=key)
    assert bucket.contents() == {}
