"""A bucket that is slow, or that another program changes."""

import asyncio
import errno
from concurrent.futures import ThreadPoolExecutor

import pytest
from goosefs_io import GooseFileSystem
from goosefs_io.aio import AsyncFileSystem

from package import scenarios

pytestmark = pytest.mark.shared_cluster


@pytest.fixture
def fs(cluster):
    return GooseFileSystem(cluster.address, skip_instance_cache=True)


@pytest.mark.parametrize(("call", "operation"), [("read", "GetObject"), ("batch", "GetObject"), ("write", "PutObject")])
def test_a_waiting_call_releases_the_gil_and_honours_ctrl_c(cluster, bucket, proxy, call, operation):
    bucket.put("slow", b"data")
    url = f"gfs://{cluster.address}/data"
    with proxy.hold(operation, "slow") as held, scenarios.start("exits.interrupt", url, call) as process:
        held.wait()
        assert scenarios.finish(process) == "interrupted"


def test_a_cancelled_task_frees_its_thread(cluster, bucket, proxy):
    async def main(fs, held):
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        task = asyncio.create_task(fs.cat_file("/data/slow"))
        with ThreadPoolExecutor(1) as pool:
            await asyncio.wrap_future(pool.submit(held.wait))
        task.cancel()
        return await asyncio.wait_for(fs.cat_file("/data/fast"), 30)

    bucket.put_many({"slow": b"slow", "fast": b"fast"})
    with proxy.hold("GetObject", "slow") as held:
        assert asyncio.run(main(AsyncFileSystem(cluster.address), held)) == b"fast"


def test_a_small_unknown_object_is_read_in_one_round_trip(fs, bucket, proxy):
    bucket.put("a/file", b"data")
    assert proxy.in_one_round_trip(["GetObject", "HeadObject"], lambda: fs.cat_file("/data/a/file")) == b"data"


def test_a_strict_open_does_not_share_a_lookup_that_was_sent_before_it(cluster, fs, bucket, proxy):
    cluster.cli("ns", "setPolicy", "--freshness", "strict", "data")
    bucket.put("a/file", b"old")
    with ThreadPoolExecutor(2) as pool, proxy.hold(key="a/file", after=True) as held:
        pool.submit(fs.size, "/data/a/file")
        held.wait(1)
        bucket.put("a/file", b"newer")
        opened = pool.submit(fs.open, "/data/a/file")
        # The preview shows that the open has reached the master.
        assert [request.operation for request in held.wait(2)] == ["HeadObject", "GetObject"]
    with opened.result() as file:
        assert file.size == 5
        assert file.read() == b"newer"


def test_uncached_reads_follow_an_outside_overwrite(fs, bucket):
    keys = ["whole", "batch", "range", "sized"]
    bucket.put_many(dict.fromkeys(keys, b"old"))
    assert len(fs.ls("/data")) == len(keys)
    sized = fs.open("/data/sized")
    assert sized.size == 3
    bucket.put_many(dict.fromkeys(keys, b"longer"))
    assert fs.cat("/data/whole") == b"longer"
    assert fs.read_many(["/data/batch"]) == [b"longer"]
    assert fs.cat_file("/data/range", -2) == b"er"
    with pytest.raises(OSError) as caught:
        sized.read()
    assert caught.value.errno == errno.ESTALE


def test_a_copy_after_an_outdated_read_saves_the_current_version_and_allows_the_delete(fs, bucket):
    bucket.put("file", b"old")
    assert fs.cat("/data/file") == b"old"
    bucket.put("file", b"newer")
    assert fs.cat("/data/file") == b"old"
    fs.cp_file("/data/file", "/data/copy")
    fs.rm_file("/data/file")
    assert bucket.contents() == {"copy": b"newer"}


def test_a_move_to_another_namespace_copies_the_current_version(fs, bucket):
    bucket.put("tree/a/file", b"old")
    assert fs.cat("/data/tree/a/file") == b"old"
    bucket.put("tree/a/file", b"newer")
    fs.mv("/data/tree", "/moved")
    assert fs.cat("/moved/a/file") == b"newer"
    assert bucket.contents() == {}


def test_a_name_that_was_freed_outside_can_be_created(fs, bucket):
    fs.pipe("/data/lock", b"first", mode="create")
    bucket.delete("lock")
    fs.pipe("/data/lock", b"second", mode="create")
    assert bucket.get("lock") == b"second"


def test_a_failed_transaction_does_not_lose_a_moved_file(fs, bucket):
    bucket.put("file", b"data")
    with pytest.raises(KeyError), fs.transaction:
        fs.copy("/data/file", "/data/copy")
        fs.mv("/data/file", "/kept")
        raise KeyError
    assert fs.cat("/kept") == b"data"
    assert bucket.contents() == {}


def test_a_refresh_or_an_invalidation_shows_the_store(fs, bucket, proxy):
    bucket.put("dir/a", b"1")
    assert fs.cat("/data/dir/*") == {"/data/dir/a": b"1"}
    bucket.put_many({"dir/a": b"22", "dir/b": b""})
    assert fs.info("/data/dir/a", refresh=True)["size"] == 2
    assert len(fs.ls("/data/dir", refresh=True)) == 2
    for path in [None, "/data/dir", "/data/dir/a"]:
        fs.cat("/data/dir/a")
        content = str(path).encode()
        bucket.put_many({"dir/a": content, f"dir/{len(content)}": b""})
        fs.invalidate_cache(path)
        assert fs.read_many(["/data/dir/a"]) == [content]
        assert len(fs.ls("/data/dir")) == len(bucket.keys())
        proxy.clear()
        fs.sizes(fs.ls("/data/dir"))
        assert proxy.requests() == []


def test_repeated_appends_are_cheap_and_follow_an_outside_write(fs, bucket, proxy, monkeypatch):
    def append(**options):
        with fs.open("/data/log", "ab", **options) as file:
            file.write(b"+")

    monkeypatch.setattr("goosefs_io._upload.RECENT_SECONDS", 3600)
    append(ContentType="text/plain")
    proxy.clear()
    for _ in range(5):
        append()
    # The servers read the tags and check the version. The open adds no request.
    assert [request.operation for request in proxy.requests()] == ["GetObjectTagging", "HeadObject", "PutObject"] * 5
    assert bucket.head("log")["ContentType"] == "text/plain"
    bucket.put("log", b"outside")
    append()
    assert bucket.get("log") == b"outside+"
    bucket.delete("log")
    append()
    assert bucket.get("log") == b"+"


def test_no_option_is_dropped_silently(fs, bucket):
    fs.pipe("/data/page", b"data", CacheControl="no-cache", Metadata={"Run": "7"})
    assert bucket.head("page")["CacheControl"] == "no-cache"
    assert list(bucket.head("page")["Metadata"].values()) == ["7"]
    with pytest.raises(ValueError, match="SSEKMSKeyId"):
        fs.open("/data/secret", "wb", s3_additional_kwargs={"SSEKMSKeyId": "key"})
    with pytest.warns(RuntimeWarning, match="StorageClass"):
        fs.pipe("/data/page", b"data", StorageClass="GLACIER")


def test_a_write_below_a_misspelt_namespace_warns(fs):
    with pytest.warns(RuntimeWarning, match="/dtaa is not a namespace.*/data"):
        fs.pipe("/dtaa/dir/file", b"data")
