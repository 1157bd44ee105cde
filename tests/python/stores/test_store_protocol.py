"""The requests that the under-store layer sends to an S3 server, and keys that other tools wrote."""

import os

import pytest

from conftest import eventually
from stores.cluster import store_flags

MIB = 1 << 20
SMALL_PARTS = "fs.s3a.multipart.size=5M"


def attributes(*assignments):
    return [word for assignment in assignments for word in ("--attribute", assignment)]


def upload(cluster, path, content):
    source = cluster.directory / "source"
    source.write_bytes(content)
    cluster.cli("fs", "copyFromLocal", source, path)


def names(cluster, path):
    return sorted(line.split()[-1] for line in cluster.cli("fs", "ls", path).splitlines())


@pytest.mark.parametrize("size", [1, 41 * MIB])
@pytest.mark.parametrize(
    "store", [pytest.param("moto", marks=pytest.mark.moto), pytest.param("minio", marks=pytest.mark.minio)]
)
def test_rename_keeps_encryption_storage_class_and_headers(start_cluster, bucket, proxy, store, size):
    kept = {
        "StorageClass": "REDUCED_REDUNDANCY",
        "ContentType": "text/csv",
        "CacheControl": "no-store",
        "Metadata": {"origin": "etl"},
    }
    if store == "moto":  # MinIO runs without a KMS
        kept |= {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "own-key"}
    content = os.urandom(size)
    bucket.client.put_object(Bucket=bucket.name, Key="a", Body=content, Tagging="team=data", **kept)
    start_cluster(flags=attributes(SMALL_PARTS)).cli("fs", "mv", "/data/a", "/data/b")
    head = bucket.head("b")
    assert {name: head.get(name) for name in kept} == kept
    assert bucket.client.get_object_tagging(Bucket=bucket.name, Key="b")["TagSet"] == [{"Key": "team", "Value": "data"}]
    assert bucket.get("b") == content
    assert len(proxy.requests("UploadPartCopy")) == (2 if size > 1 else 0)


def test_rename_and_delete_handle_markers_and_special_characters(cluster, bucket):
    keys = ["", "a", "a ", "b +%&<'(é)*!", "empty/", "s.x", "s/", "s/x"]
    for key in keys:
        bucket.put(f"d/{key}", b"")
    cluster.cli("fs", "mv", "/data/d", "/data/e (1)")
    assert bucket.keys() == [f"e (1)/{key}" for key in keys]
    cluster.cli("fs", "rm", "-R", "/data/e (1)")
    assert bucket.keys() == []


@pytest.mark.moto
def test_s3a_options_apply_to_new_objects(start_cluster, bucket, proxy):
    options = attributes(
        SMALL_PARTS,
        "fs.s3a.impl=org.apache.hadoop.fs.s3a.S3AFileSystem",
        "fs.s3a.encryption.algorithm=SSE-KMS",
        "fs.s3a.encryption.key=mount-key",
        "fs.s3a.create.storage.class=standard_ia",
        "fs.s3a.acl.default=BucketOwnerFullControl",
        "fs.s3a.requester.pays.enabled=true",
    )
    cluster = start_cluster(flags=["--wPolicy", "4", *options])
    for name, size in [("small", 1), ("large", 6 * MIB)]:
        upload(cluster, f"/data/{name}", b"x" * size)
        head = bucket.head(name)
        assert (head["SSEKMSKeyId"], head["StorageClass"]) == ("mount-key", "STANDARD_IA")
    assert cluster.cli("fs", "cat", "/data/small") == "x"
    assert {request.headers["x-amz-request-payer"] for request in proxy.requests()} == {"requester"}
    assert proxy.requests("PutObject")[0].headers["x-amz-acl"] == "bucket-owner-full-control"


def test_an_upload_survives_throttling_and_a_lost_completion(start_cluster, bucket, proxy):
    cluster = start_cluster(flags=["--wPolicy", "4", *attributes(SMALL_PARTS)])
    proxy.refuse("UploadPart", status=503, code="SlowDown", times=10)
    proxy.refuse("CompleteMultipartUpload", status=200, code="InternalError", times=1)
    proxy.refuse("CompleteMultipartUpload", status=500, code="InternalError", times=1, after=True)
    content = os.urandom(6 * MIB)
    upload(cluster, "/data/f", content)
    assert bucket.get("f") == content
    assert not bucket.open_uploads()


@pytest.mark.moto
def test_markers_of_other_tools_are_directories(cluster, bucket):
    for key, content in {"clash": b"", "clash/b": b"data", "x_$folder$": b""}.items():
        bucket.put(key, content)
    assert cluster.cli("fs", "cat", "/data/clash/b") == "data"
    assert names(cluster, "/data") == ["/data/clash", "/data/x"]
    assert names(cluster, "/data/x") == []
    eventually(lambda: "clash" in cluster.run("fsadmin", "doctor").stdout, 30, "doctor to name the shadowed key")
    cluster.cli("fs", "rm", "-R", "/data/x")
    assert bucket.keys() == ["clash", "clash/b"]


def test_an_html_page_is_not_an_empty_bucket(start_local, bucket, proxy):
    proxy.respond("ListObjects", body=b"<html><body>Sign in</body></html>")
    done = start_local().run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint))
    assert done.returncode != 0
    assert "ListBucketResult" in done.stderr


def test_a_missing_credential_is_named_and_an_anonymous_mount_needs_none(start_local, bucket, proxy):
    cluster = start_local(environment={"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""})
    create = ["ns", "create", "data", f"s3://{bucket.name}/", *attributes(f"fs.s3a.endpoint={proxy.endpoint}")]
    done = cluster.run(*create, *attributes("fs.s3a.aws.credentials.provider=EnvironmentVariableCredentialsProvider"))
    assert "no usable credential" in done.stderr
    assert not proxy.requests()
    proxy.respond("ListObjects", body=b"<ListBucketResult/>")
    cluster.cli(*create, *attributes("goosefs.underfs.s3.anonymous=true"))
    assert "authorization" not in proxy.requests()[0].headers


def test_only_https_needs_ca_certificates(start_cluster, proxy, tmp_path):
    missing = str(tmp_path / "missing")
    cluster = start_cluster(environment=dict.fromkeys(["SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE"], missing))
    done = cluster.run("ns", "create", "tls", "s3://other/", *store_flags(proxy.endpoint.replace("http", "https")))
    assert "ca-certificates" in done.stderr


def test_requests_go_through_the_configured_http_proxy(start_local, bucket, proxy):
    proxy.respond(body=b"<ListBucketResult/>")
    options = attributes("fs.s3a.proxy.host=127.0.0.1", f"fs.s3a.proxy.port={proxy.server_port}")
    login = attributes("fs.s3a.proxy.username=user", "fs.s3a.proxy.password=p@ss")
    start_local().mount("data", f"s3://{bucket.name}/", f"http://127.0.0.1:{bucket.server.port}", *options, *login)
    assert proxy.requests()[0].headers["proxy-authorization"] == "Basic dXNlcjpwQHNz"
