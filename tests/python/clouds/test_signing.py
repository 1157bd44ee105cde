"""Requests recover from a wrong clock or region, and follow the settings of AWS's SDKs."""

import contextlib
import datetime
import email.utils
import os
import shutil
import ssl
import subprocess

import pytest
from goosefs import WriteType

from blob.data_lake import URI, DataLake
from chdfs.accelerated import AcceleratedBucket
from clouds.vendors import S3, Gcs, Oss
from conftest import eventually
from spark.connectors import namespace_flags
from stores.azure import azure_flags
from stores.proxy import Proxy
from stores.s3 import Bucket, Server


def read_and_write(cluster, store, name):
    store.put(name, b"content")
    assert cluster.cli("fs", "cat", f"/data/{name}") == "content"
    cluster.client().write_file(f"/data/{name}.new", b"new", write_type=WriteType.CacheThrough)
    assert store.contents()[f"{name}.new"] == b"new"


def refused(store):
    return store.requests(where=lambda request: request.status in (301, 400, 403))


@pytest.mark.parametrize(
    ("vendor", "minutes", "warning"),
    [(S3, 20, "20 min behind"), (Gcs, -30, "30 min ahead")],
)
def test_a_wrong_clock_is_corrected_and_reported(cluster, vendor, minutes, warning):
    with vendor() as store:
        store.skew = datetime.timedelta(minutes=minutes)
        cluster.cli(*store.create_arguments("data"))
        read_and_write(cluster, store, "first")
        store.clear()
        read_and_write(cluster, store, "second")
        assert not refused(store)
        eventually(lambda: cluster.cli("fsadmin", "doctor", "servers").count(warning) == 2)
        store.skew = datetime.timedelta()
        read_and_write(cluster, store, "third")
        eventually(lambda: warning not in cluster.cli("fsadmin", "doctor", "servers"))


@pytest.fixture(params=["oss", "cos", "azure"])
def uncorrected(request, cluster, tmp_path):
    """A store at /data whose signatures always have the host's time."""
    with contextlib.ExitStack() as stack:
        match request.param:
            case "oss":
                store = stack.enter_context(Oss())
                arguments = [store.uri, *store.flags()]
            case "cos":
                bucket = stack.enter_context(AcceleratedBucket(tmp_path))
                store = stack.enter_context(Proxy(bucket.server_port))
                arguments = ["cosn://lake-1250000000", *namespace_flags("cosn", store.server_port)]
            case "azure":
                store = stack.enter_context(DataLake())
                arguments = [URI, *azure_flags(store.endpoint)]
        cluster.cli("ns", "create", "data", *arguments)
        yield store


def test_a_wrong_clock_that_cannot_be_corrected_is_named(cluster, uncorrected):
    def refuse(_):
        date = datetime.datetime.now(datetime.UTC) + datetime.timedelta(minutes=40)
        headers = {"Date": email.utils.format_datetime(date, True), "x-ms-error-code": "AuthenticationFailed"}
        return 403, list(headers.items()), b""

    cluster.client().write_file("/data/file", b"content", write_type=WriteType.Through)
    for operation, command in [(None, ["stat", "/data/other"]), ("GetObject", ["cat", "/data/file"])]:
        with uncorrected.compute(operation, refuse):
            assert "the clock of this host is 40 min behind the store" in cluster.run("fs", *command).stderr
            eventually(lambda: "clock is 40 min behind" in cluster.cli("fsadmin", "doctor", "servers"))
    cluster.cli("fs", "mkdir", "/data/other")
    assert cluster.cli("fs", "cat", "/data/file") == "content"
    eventually(lambda: "clock" not in cluster.cli("fsadmin", "doctor", "servers"))


def test_a_denial_with_a_wrong_date_does_not_affect_other_requests(cluster):
    with S3() as store:
        cluster.cli(*store.create_arguments("data"))
        with store.respond(status=403, headers={"Date": "Sat, 01 Jan 2000 00:00:00 GMT"}):
            assert "403" in cluster.run("fs", "stat", "/data/private").stderr
        store.clear()
        read_and_write(cluster, store, "file")
        assert not refused(store)


@pytest.mark.parametrize("operation", [None, "HeadBucket"])
def test_a_redirect_to_another_region_is_followed_once(cluster, operation):
    def is_misdirected(request):
        return "/eu-west-1/" not in request.headers["authorization"]

    with S3() as store:
        store.region = "eu-west-1"
        store.respond(operation, where=is_misdirected, status=301, headers={"x-amz-bucket-region": store.region})
        store.respond(where=is_misdirected, status=301)
        cluster.cli(*store.create_arguments("data"))
        read_and_write(cluster, store, "first")
        store.clear()
        read_and_write(cluster, store, "second")
        assert not refused(store)


def test_an_endpoint_of_another_region_is_refused_with_the_right_region(cluster):
    with S3() as store:
        store.respond(status=301, headers={"x-amz-bucket-region": "eu-west-1"})
        assert "the bucket is in region eu-west-1" in cluster.run(*store.create_arguments("data")).stderr


@pytest.mark.skipif(not os.environ.get("GOOSEFS_TEST_MINIO"), reason="MinIO is not installed")
def test_minio_in_another_region_accepts_metadata_with_adjacent_spaces(cluster, tmp_path):
    with Server("minio", tmp_path, {"MINIO_SITE_REGION": "eu-west-1"}) as server:
        bucket = Bucket(server)
        metadata = {"note": "two  spaces"}
        # A copy in parts repeats the metadata in its request.
        bucket.put("large", bytes(41 << 20), Metadata=metadata)
        cluster.mount("data", f"s3://{bucket.name}/", server.endpoint, "--attribute", "fs.s3a.multipart.size=5MB")
        cluster.cli("fs", "mv", "/data/large", "/data/moved")
        moved = bucket.head("moved")
        assert moved["Metadata"] == metadata and "-" in moved["ETag"]


def test_the_endpoint_ca_bundle_and_region_come_from_the_sdk_settings(start_local, tmp_path):
    openssl = shutil.which("openssl") or pytest.skip("openssl is not installed")
    flags = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -out ca.pem -keyout key.pem"
    flags += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    subprocess.run([openssl, *flags.split()], cwd=tmp_path, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "ca.pem", tmp_path / "key.pem")
    store = S3()
    store.socket = tls.wrap_socket(store.socket, server_side=True)
    store.region = "eu-west-1"
    (tmp_path / "config").write_text(f"[default]\nregion = {store.region}\n")
    environment = {
        "AWS_ACCESS_KEY_ID": "user",
        "AWS_SECRET_ACCESS_KEY": "secret-user",
        "AWS_CONFIG_FILE": str(tmp_path / "config"),
        "AWS_CA_BUNDLE": str(tmp_path / "ca.pem"),
        "AWS_ENDPOINT_URL_S3": store.endpoint.replace("http", "https"),
    }
    with store:
        cluster = start_local(environment=environment)
        cluster.cli("ns", "create", "data", store.uri)
        read_and_write(cluster, store, "file")
        assert not refused(store)
