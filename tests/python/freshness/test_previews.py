"""A cold read waits for the store as few times as a direct read does."""

import hashlib
import io
import random
from concurrent.futures import ThreadPoolExecutor

import pyarrow
import pyarrow.fs
import pyarrow.parquet
import pytest

from conftest import eventually
from freshness.support import names
from s3.gateway import fails, read
from stores.cluster import LONG_WINDOWS
from stores.s3 import ACCESS_KEY, SECRET_KEY

pytestmark = pytest.mark.shared_cluster

LIMIT = 128 << 10


def operations(proxy):
    return sorted(request.operation for request in proxy.requests())


@pytest.mark.parametrize("size", [1, LIMIT])
def test_an_unknown_object_is_described_fetched_and_cached_in_one_round_trip(cluster, s3, bucket, proxy, size):
    data = random.randbytes(size)
    bucket.put("a/b/key", data, ContentType="text/csv", Metadata={"colour": "red"})
    response = proxy.in_one_round_trip(["GetObject"], lambda: s3.get_object(Bucket="data", Key="a/b/key"))
    assert response["Body"].read() == data
    assert (response["ContentType"], response["Metadata"]) == ("text/csv", {"colour": "red"})
    proxy.clear()
    assert read(s3, "a/b/key") == cluster.client().read_file("/data/a/b/key") == data
    assert operations(proxy) == []


def test_a_listed_object_takes_one_request(cluster, s3, bucket, proxy):
    bucket.put("key", b"data", ContentType="text/csv")
    assert names(cluster, "/data") == ["key"]
    response = proxy.in_one_round_trip(["GetObject"], lambda: s3.get_object(Bucket="data", Key="key"))
    assert (response["ContentType"], response["Body"].read()) == ("text/csv", b"data")


def test_a_new_object_in_a_listed_directory_takes_one_round_trip(cluster, s3, bucket, proxy):
    assert names(cluster, "/data") == []
    bucket.put("key", b"data")
    assert proxy.in_one_round_trip(["GetObject"], lambda: read(s3, "key")) == b"data"


@pytest.mark.parametrize("data", [b"", bytes(LIMIT + 1), b"<Error><Code>NoSuchKey</Code></Error>"], ids=len)
def test_objects_that_a_preview_cannot_deliver_are_read_whole(s3, bucket, data):
    bucket.put("key", data)
    assert read(s3, "key") == data


def test_a_range_and_the_tags_of_a_previewed_object_are_right(s3, bucket):
    data = random.randbytes(LIMIT)
    bucket.put("key", data, Tagging="a=1&b=2")
    response = s3.get_object(Bucket="data", Key="key", Range="bytes=0-9")
    assert (response["Body"].read(), response["TagCount"]) == (data[:10], 2)
    assert read(s3, "key") == data


def test_concurrent_readers_share_one_fetch(s3, bucket, proxy):
    bucket.put("key", b"data")
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(lambda _: read(s3, "key"), range(8))) == [b"data"] * 8
    assert len(proxy.requests("GetObject")) == 1


@pytest.mark.parametrize("earlier", [b"old", b"new"], ids=["other bytes", "same bytes"])
def test_a_preview_of_an_earlier_write_is_not_served(cluster, s3, bucket, proxy, earlier):
    bucket.put("key", b"new", ContentType="text/new")
    assert names(cluster, "/data") == ["key"]
    headers = {
        "Content-Range": "bytes 0-2/3",
        "Content-Type": "text/old",
        "ETag": f'"{hashlib.md5(earlier).hexdigest()}"',
        "Last-Modified": "Wed, 01 Jan 2020 00:00:00 GMT",
    }
    proxy.respond("GetObject", status=206, headers=headers, body=earlier, times=1)
    response = s3.get_object(Bucket="data", Key="key")
    assert (response["ContentType"], response["Body"].read()) == ("text/new", b"new")


def test_a_corrupt_preview_is_not_served(s3, bucket, proxy):
    headers = {"Content-Range": "bytes 0-3/4", "ETag": bucket.put("key", b"data")["ETag"]}
    proxy.respond("GetObject", status=206, headers=headers, body=b"dada", times=1)
    assert read(s3, "key") == b"data"


@pytest.mark.parametrize("fault", ["refuse", "hold"])
def test_a_read_outlives_its_preview(s3, bucket, proxy, fault):
    bucket.put("key", b"data")
    with getattr(proxy, fault)("GetObject", times=1):
        assert read(s3, "key") == b"data"


def test_a_user_without_rights_causes_no_fetch(cluster, connect, bucket, proxy):
    bucket.put_many({"closed/key": b"secret", "private": b"secret"})
    cluster.cli("fs", "chmod", "700", "/data/closed")
    cluster.cli("fs", "chmod", "600", "/data/private")
    stranger = connect(cluster, "stranger").client()
    for key in ["closed/key", "private"]:
        with fails("AccessDenied"):
            read(stranger, key)
    assert proxy.requests("GetObject") == []


def test_a_name_that_is_known_to_be_missing_costs_no_request(start_cluster, connect, proxy):
    cluster = start_cluster(flags=["--freshness", "1h"])
    s3 = connect(cluster).client()
    assert names(cluster, "/data") == []
    proxy.clear()
    with fails("NoSuchKey"):
        read(s3, "missing")
    assert operations(proxy) == []


@pytest.mark.own_cluster
def test_a_rate_limit_leaves_the_fetch_to_the_worker(cluster, s3, bucket, proxy):
    def is_fetched_exactly():
        key = str(random.getrandbits(64))
        bucket.put(key, b"data")
        assert read(s3, key) == b"data"
        return [request.headers["range"] for request in proxy.requests("GetObject", key)] == ["bytes=0-3"]

    assert not is_fetched_exactly()
    cluster.cli("limit", "set", "--ns", "data", "--store-bandwidth", "10MB")
    eventually(is_fetched_exactly)


def test_a_cold_parquet_scan_makes_no_more_serial_requests_than_a_direct_one(start_cluster, connect, bucket, proxy):
    def arrow(url, key_id, secret):
        return pyarrow.fs.S3FileSystem(endpoint_override=url, access_key=key_id, secret_key=secret, region="us-east-1")

    def scan(file):
        with file:
            result = pyarrow.parquet.ParquetFile(file, pre_buffer=False).read(["c2", "c6"], use_threads=False)
        assert result == table.select(["c2", "c6"])

    gateway = connect(start_cluster(environment=LONG_WINDOWS))
    table = pyarrow.table({f"c{number}": range(number, number + 100_000) for number in range(10)})
    stored = io.BytesIO()
    pyarrow.parquet.write_table(table, stored, use_dictionary=False, compression="none")
    bucket.put("t/part", stored.getvalue())
    proxy.clear()
    scan(arrow(proxy.endpoint, ACCESS_KEY, SECRET_KEY).open_input_file(f"{bucket.name}/t/part"))
    assert operations(proxy) == ["GetObject"] * 3 + ["HeadObject"]

    cache = arrow(gateway.url, gateway.key_id, gateway.secret)
    file = proxy.in_one_round_trip(["HeadObject"], lambda: cache.open_input_file("data/t/part"))
    proxy.clear()
    scan(file)
    assert operations(proxy) == ["GetObject"] * 3
