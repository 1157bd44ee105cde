"""Loaded data is served while the store is down."""

import json
import os
import subprocess

import pytest

from conftest import eventually
from freshness.support import INTERVAL, NO_USAGE_ENTRIES, is_cached, metric, names, read, start_sync
from hadoop import junit
from s3.gateway import restart

HEADERS = {
    "CacheControl": "max-age=60",
    "ContentEncoding": "br",
    "ContentLanguage": "de",
    "ContentType": "text/csv",
    "Metadata": {"origin": "camera"},
}
FILES = {"t/cached": b"cached", "t/d/cold": b"0123456789", "t/empty": b""}


def put_files(bucket):
    for key, data in FILES.items():
        bucket.put(key, data, **HEADERS)


def headers_of(response):
    return {name: response.get(name) for name in HEADERS}


def check_gateway(s3):
    for key, data in FILES.items():
        response = s3.get_object(Bucket="data", Key=key)
        assert response["Body"].read() == data
        assert headers_of(response) == headers_of(s3.head_object(Bucket="data", Key=key)) == HEADERS
    part = s3.get_object(Bucket="data", Key="t/d/cold", Range="bytes=2-4")
    assert part["Body"].read() == b"234"
    assert headers_of(part) == HEADERS


@pytest.mark.minio
@pytest.mark.parametrize("command", ["distributedLoad", "load"])
def test_loaded_objects_keep_their_headers_without_the_store(start_cluster, bucket, proxy, connect, command):
    cluster = start_cluster(flags=["--freshness", "never"])
    s3 = connect(cluster).client()
    put_files(bucket)
    bucket.put("t/tagged", b"x", Tagging="a=1&b=2")
    cluster.cli("fs", "cat", "/data/t/cached")
    eventually(lambda: is_cached(cluster, "/data/t/cached"))
    cluster.client().write_file("/data/t/written", b"written")
    cluster.cli("fs", command, "/data/t")
    cluster.cli("fs", "persist", "/data/t/written")
    with proxy.refuse() as outage:
        check_gateway(s3)
        assert read(s3, "t/written") == b"written"
        tagged = s3.get_object(Bucket="data", Key="t/tagged")
        assert tagged["TagCount"] == 2
    assert outage.requests == []


def test_prefetched_objects_keep_their_headers_without_the_store(start_cluster, bucket, proxy, connect):
    cluster = start_cluster({INTERVAL: "100ms"})
    start_sync(cluster, "--prefetch", "/data")
    put_files(bucket)

    def count_prefetched():
        jobs = json.loads(cluster.cli("job", "ls", "--json"))
        return sum(job["total"]["files"] for job in jobs if job["status"] == "COMPLETED")

    eventually(lambda: count_prefetched() >= len(FILES))
    with proxy.refuse():
        check_gateway(connect(cluster).client())


@pytest.mark.parametrize("outage", ["refuse", "hold"])
def test_every_client_reads_a_loaded_tree_after_a_restart_without_the_store(
    start_cluster, bucket, proxy, start_mount, outage
):
    cluster = start_cluster(flags=["--freshness", "100ms"])
    put_files(bucket)
    cluster.cli("fs", "distributedLoad", "/data/t")
    # A killed worker may lose the blocks that it has just cached.
    cluster.stop()
    with getattr(proxy, outage)():
        s3 = restart(cluster)
        mount = start_mount(cluster)
        official = cluster.client()
        assert sorted(os.listdir(mount / "t")) == names(cluster, "/data/t") == ["cached", "d", "empty"]
        for key, data in FILES.items():
            assert (mount / key).read_bytes() == official.read_file(f"/data/{key}") == data
            assert os.listxattr(mount / key) == []
            assert cluster.cli("fs", "cat", f"/data/{key}", text=False) == data
        check_gateway(s3)


@pytest.mark.full
def test_hadoop_reads_a_loaded_tree_without_the_store(start_cluster, bucket, proxy, tmp_path):
    cluster = start_cluster(flags=["--freshness", "100ms"])
    put_files(bucket)
    cluster.cli("fs", "distributedLoad", "/data/t")
    shell = [*junit.command(), "org.apache.hadoop.fs.FsShell"]
    with proxy.hold():
        subprocess.check_call([*shell, "-get", f"gfs://{cluster.address}/data/t", tmp_path], env=cluster.environment)
    assert {key: (tmp_path / key).read_bytes() for key in FILES} == FILES


def test_a_job_takes_headers_from_its_downloads_and_journals_them_in_batches(start_cluster, bucket, proxy, connect):
    cluster = start_cluster(NO_USAGE_ENTRIES, flags=["--freshness", "never"])
    objects = {f"t/{number}": b"x" for number in range(150)}
    bucket.put_many(objects)
    index = metric(cluster, "LastAppliedCommitJournalIndex")
    cluster.cli("fs", "distributedLoad", "/data/t")
    assert metric(cluster, "LastAppliedCommitJournalIndex") - index < len(objects)
    s3 = connect(cluster).client()
    assert {key: read(s3, key) for key in objects} == objects
    assert proxy.requests("HeadObject", where=lambda request: request.key in objects) == []


def test_a_cached_file_is_not_served_without_its_headers(cluster, s3, bucket, proxy):
    bucket.put("file", b"data", **HEADERS)
    cluster.cli("fs", "cat", "/data/file")
    eventually(lambda: is_cached(cluster, "/data/file"))
    with proxy.refuse(), pytest.raises(s3.exceptions.ClientError):
        s3.get_object(Bucket="data", Key="file")
    eventually(lambda: headers_of(s3.head_object(Bucket="data", Key="file")) == HEADERS)
