"""Buckets that exist in a store but are not mounted."""

import json

import pytest

from conftest import eventually
from s3.gateway import fails, proxy_process, read
from stores.cluster import store_flags

CREATION = "goosefs.proxy.s3.bucket.creation"


def reported(cluster):
    return json.loads(cluster.cli("fsadmin", "doctor", "buckets", "--json"))["buckets"]


def test_a_bucket_in_the_root_store_works_and_is_reported(start_local, connect, bucket):
    cluster = start_local()
    s3 = connect(cluster).client()
    cluster.cli("fs", "mkdir", "/deliberate")
    for name in [bucket.name, "renamed"]:
        s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=bucket.name, Key="k", Body=b"1")
    assert read(s3, "k", bucket.name) == b"1" and bucket.keys() == []
    eventually(lambda: "CreateBucket made a directory in the root store" in cluster.output(), what="the warning")
    cluster.cli("fs", "mv", "/renamed", "/kept")
    assert reported(cluster) == [bucket.name]
    assert bucket.name in cluster.run("fsadmin", "doctor").stdout
    with proxy_process(cluster, cluster.address, {CREATION: "allow"}):
        eventually(lambda: reported(cluster) == [], what="the gateway's heartbeat")


@pytest.mark.full
def test_the_doctors_advice_moves_a_bucket_from_the_root_store_to_the_store(start_local, connect, bucket):
    cluster = start_local()
    s3 = connect(cluster).client()
    s3.create_bucket(Bucket=bucket.name)
    s3.put_object(Bucket=bucket.name, Key="old", Body=b"1")
    assert "mount the bucket with goosefs ns create" in cluster.cli("fsadmin", "doctor")

    cluster.cli("fs", "mv", f"/{bucket.name}", "/renamed")
    cluster.mount(bucket.name, f"s3://{bucket.name}/", bucket.server.endpoint)
    cluster.cli("fs", "cp", "/renamed/*", f"/{bucket.name}")
    s3.put_object(Bucket=bucket.name, Key="new", Body=b"2")
    assert bucket.contents() == {"old": b"1", "new": b"2"} and reported(cluster) == []


@pytest.mark.minio
def test_a_refused_bucket_works_once_the_endpoint_is_mounted(start_local, connect, bucket):
    cluster = start_local({CREATION: "refuse"})
    s3 = connect(cluster).client()
    with fails("AccessDenied") as failure:
        s3.create_bucket(Bucket=bucket.name)
    failure.match("goosefs ns create")
    with fails("NoSuchBucket"):
        s3.put_object(Bucket=bucket.name, Key="k")

    blocked, partial, dotted = (bucket.name + suffix for suffix in ["-a", "-b", ".c"])
    for name in [blocked, partial, dotted]:
        bucket.server.client.create_bucket(Bucket=name)
    cluster.cli("fs", "mkdir", f"/{blocked}")
    cluster.mount("part", f"s3://{partial}/p", bucket.server.endpoint)
    command = ["ns", "createAll", "--prefix", bucket.name, *store_flags(bucket.server.endpoint)]
    denied = cluster.run(*command, "--secret", "s3a.secretKey=wrong")
    assert denied.returncode == 1 and "SignatureDoesNotMatch" in denied.stderr
    done = cluster.run(*command)
    assert done.returncode == 1 and f"cannot mount the bucket {blocked}" in done.stderr
    assert f"Bucket {partial} skipped" in done.stdout and f"Namespace {dotted} created" in done.stdout
    cluster.cli("fs", "rm", "-R", f"/{blocked}")
    assert cluster.cli(*command).count("created") == 1

    with fails("BucketAlreadyOwnedByYou"):
        s3.create_bucket(Bucket=bucket.name)
    s3.put_object(Bucket=bucket.name, Key="k", Body=b"1")
    assert bucket.contents() == {"k": b"1"}
