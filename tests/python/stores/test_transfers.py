"""The worker's reads from and writes to a bucket: concurrency, request counts, failures and crashes."""

import concurrent.futures
import hashlib
import io
import random

import pytest
from goosefs import WriteType, exceptions

from conftest import eventually

pytestmark = pytest.mark.shared_cluster

MIB = 1 << 20


def content(size):
    return random.Random(size).randbytes(size)


def offset(request):
    return int(request.headers["range"].removeprefix("bytes=").split("-")[0])


def fetched_bytes(proxy):
    return sum(request.response_bytes for request in proxy.requests("GetObject"))


@pytest.fixture
def pool():
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        yield pool


def read_by_ranges(cluster, path, size):
    reader = cluster.client().open_file(path)
    return b"".join(reader.read_at(at, MIB) for at in range(0, size, MIB))


READERS = {
    "official stream": lambda cluster, path, _: cluster.client().read_file(path),
    "official ranges": read_by_ranges,
    "cli": lambda cluster, path, _: cluster.cli("fs", "cat", path, text=False),
}


@pytest.mark.parametrize("reader", READERS)
def test_a_sequential_reader_is_fed_by_concurrent_gets_across_a_block_boundary(cluster, bucket, proxy, pool, reader):
    data = content(80 * MIB)
    bucket.put("big", data)
    with proxy.hold("GetObject", where=lambda request: offset(request) >= 48 * MIB) as held:
        read = pool.submit(READERS[reader], cluster, "/data/big", len(data))
        assert max(map(offset, held.wait(8))) == 76 * MIB
    assert read.result() == data
    assert fetched_bytes(proxy) == len(data)


def test_a_single_block_object_is_split_only_if_it_has_no_checksum_to_verify(fs, bucket, proxy):
    data = content(16 * MIB)
    bucket.put("md5", data)
    bucket.client.upload_fileobj(io.BytesIO(data), bucket.name, "multipart")
    for key, gets in [("md5", 1), ("multipart", 4)]:
        assert fs.read_file(f"/data/{key}") == data
        assert len(proxy.requests("GetObject", key)) == gets


def test_random_small_reads_start_no_prefetch(fs, bucket, proxy):
    data = content(65 * MIB)
    bucket.put("big", data)
    reader = fs.open_file("/data/big")
    offsets = [mib * MIB for mib in (5, 41, 13, 60, 29, 2, 50, 22)]
    for at in offsets:
        assert reader.read_at(at, 4096) == data[at : at + 4096]
    assert len(proxy.requests("GetObject")) == len(offsets)
    # The first miss fetches 768 KiB, and each seek reduces that down to 64 KiB.
    assert fetched_bytes(proxy) <= (768 + 512 + 256 + 128 + 4 * 64) << 10


@pytest.mark.full
@pytest.mark.own_cluster
def test_small_cold_objects_cost_one_request_each(fs, bucket, proxy, pool):
    objects = dict.fromkeys((f"small/{number:04}" for number in range(2000)), content(64 << 10))
    bucket.put_many(objects)
    assert all(pool.map(lambda key: fs.read_file(f"/data/{key}") == objects[key], objects))
    assert len(proxy.requests("GetObject")) == len(objects)
    assert len(proxy.requests()) <= 1.05 * len(objects)


@pytest.mark.parametrize("write_type", [WriteType.Through, WriteType.AsyncThrough], ids=["through", "async"])
@pytest.mark.own_cluster
def test_a_restarted_worker_aborts_its_own_upload_and_no_other(cluster, bucket, proxy, write_type):
    def upload_ids():
        listed = bucket.client.list_multipart_uploads(Bucket=bucket.name)["Uploads"]
        return {upload["UploadId"] for upload in listed if upload["Key"] == "big"}

    fs = cluster.client(
        {"goosefs.user.file.replication.durable": "1", "goosefs.user.file.replication.durable.min": "1"}
    )
    created = bucket.client.create_multipart_upload(Bucket=bucket.name, Key="big")
    foreign = upload_ids()
    held = proxy.hold("UploadPart")
    writer = fs.create_file("/data/big", write_type=write_type)
    writer.write(content(20 * MIB))
    if write_type == WriteType.AsyncThrough:
        writer.close()
    held.wait(2)
    assert len(upload_ids()) == 2
    cluster.kill()
    held.discard()
    cluster.start()
    eventually(lambda: upload_ids() == foreign, 60, "the abort of the interrupted upload")
    # MinIO lists the open uploads of all its buckets, so other tests would see this one.
    bucket.client.abort_multipart_upload(Bucket=bucket.name, Key="big", UploadId=created["UploadId"])


@pytest.mark.parametrize(
    ("operation", "size"),
    [
        ("PutObject", 4),
        ("CreateMultipartUpload", 20 * MIB),
        ("UploadPart", 20 * MIB),
        ("CompleteMultipartUpload", 20 * MIB),
    ],
)
def test_a_refused_write_leaves_no_name(fs, bucket, proxy, operation, size):
    with proxy.refuse(operation), pytest.raises(exceptions.GoosefsError):
        fs.write_file("/data/f", content(size), write_type=WriteType.CacheThrough)
    assert not fs.exists("/data/f")
    fs.write_file("/data/f", b"retry", write_type=WriteType.CacheThrough)
    assert bucket.contents() == {"f": b"retry"}
    eventually(lambda: "f" not in bucket.open_uploads(), 30, "the abort of the refused upload")


def test_try_cache_data_that_does_not_fit_is_stored_or_refused(start_cluster, bucket, tmp_path):
    cluster = start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "32MB"}, flags=["--wPolicy", "2"])
    data = content(48 * MIB)
    (tmp_path / "f").write_bytes(data)
    cluster.cli("fs", "copyFromLocal", "-Dgoosefs.user.block.size.bytes.default=8MB", tmp_path / "f", "/data/ours")
    assert cluster.cli("fs", "cat", "/data/ours", text=False) == data
    assert bucket.get("ours") == data
    with pytest.raises(exceptions.GoosefsError):
        cluster.client().write_file("/data/official", data, write_type=WriteType.TryCache, block_size_bytes=8 * MIB)


def test_every_read_command_follows_an_overwritten_object(cluster, bucket, tmp_path):
    new = "the new, longer content"
    commands = {
        "cat": ([], new),
        "head": ([], new),
        "tail": (["-c", "14"], "longer content"),
        "checksum": ([], hashlib.md5(new.encode()).hexdigest()),
        "verify": ([], "1 readable"),
        "load": ([], ""),
        "copyToLocal": ([tmp_path / "copy"], ""),
        "cp": (["/data/copy"], ""),
    }
    for command in commands:
        cluster.client().write_file(f"/data/{command}", b"old content", write_type=WriteType.Through)
        bucket.put(command, new.encode())
    for command, (arguments, expected) in commands.items():
        assert expected in cluster.cli("fs", command, f"/data/{command}", *arguments)
    assert (tmp_path / "copy").read_bytes() == bucket.get("copy") == new.encode()
