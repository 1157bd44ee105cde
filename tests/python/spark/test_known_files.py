"""Transparent acceleration in a namespace with an explicit freshness, where the master gives the status of files."""

import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import eventually
from spark.checks import SHORT_TIMEOUTS, content, raises, sources, wait_until_cached
from spark.connectors import BARE, same_store
from spark.gateway import drain

OLD, NEW = content(1), content(2)
KEY = "table/file"


@pytest.fixture
def freshness():
    return "1h"


@pytest.fixture
def settings(settings, uri):
    return settings | same_store(uri)


@pytest.fixture
def job(mount, start_job, bucket, freshness):
    """A job that has read `KEY`, which another program wrote."""
    mount(flags=["--freshness", freshness])
    bucket.put(KEY, OLD)
    job = start_job()
    wait_until_cached(job, KEY, OLD)
    return job


def describe(status):
    getters = ["getPath", "getLen", "getModificationTime", "getBlockSize", "getReplication", "getOwner", "getGroup"]
    return [status.getClass(), status.getPermission(), status.getETag(), *(getattr(status, it)() for it in getters)]


@pytest.mark.parametrize("freshness", ["1h", "never"])
def test_a_known_file_needs_no_store_request(job, start_job, direct, behind):
    path = job.path(KEY)
    expected = describe(start_job(BARE).fs.getFileStatus(path))
    direct.clear()
    behind.clear()
    status = job.fs.getFileStatus(path)
    assert describe(status) == expected
    assert job.fs.exists(path) and job.fs.isFile(path)
    assert sources(job, KEY, OLD) == {"cached": len(OLD)}
    with contextlib.closing(job.fs.openFile(path).withFileStatus(status).build().get()) as stream:
        assert stream.readAllBytes() == OLD
    assert direct.requests() == behind.requests() == []


def test_schema_inference_needs_no_store_request(job, bucket, direct):
    def read(length):
        """Opens the file as Spark does, with a status that has only a length."""
        status = job.java.org.apache.hadoop.fs.FileStatus(length, False, 0, 0, 0, job.path(KEY))
        with contextlib.closing(job.fs.openFile(job.path(KEY)).withFileStatus(status).build().get()) as stream:
            return stream.readAllBytes()

    direct.clear()
    assert read(len(OLD)) == OLD
    assert direct.requests() == []
    bucket.put(KEY, b"another length")
    assert read(len(b"another length")) == b"another length"


@pytest.mark.parametrize("freshness", ["100ms", "never"])
def test_a_known_file_is_read_while_the_store_is_down(job, direct, behind):
    with direct.refuse(), behind.hold():
        assert job.fs.getFileStatus(job.path(KEY)).getLen() == len(OLD)
        assert sources(job, KEY, OLD) == {"cached": len(OLD)}


@pytest.mark.parametrize("freshness", ["default", "strict"])
def test_other_policies_ask_the_connector(job, bucket, direct):
    bucket.put(KEY, NEW[:10])
    direct.clear()
    assert job.fs.getFileStatus(job.path(KEY)).getLen() == 10
    assert direct.requests("HeadObject")
    assert job.read(KEY) == NEW[:10]


@pytest.mark.parametrize("freshness", ["1s"])
def test_an_overwrite_is_seen_when_the_freshness_has_passed(job, bucket):
    bucket.put(KEY, NEW)
    eventually(lambda: job.read(KEY) == NEW, what="the new version")


def test_a_rewrite_of_the_same_bytes_has_the_time_of_the_store(job, bucket):
    first = bucket.head(KEY)["LastModified"]

    def is_rewritten():
        bucket.put(KEY, OLD)
        return bucket.head(KEY)["LastModified"] > first

    eventually(is_rewritten)
    job.fs.listStatus(job.path("table"))
    expected_ms = bucket.head(KEY)["LastModified"].timestamp() * 1000
    assert job.fs.getFileStatus(job.path(KEY)).getModificationTime() == expected_ms


def test_a_file_written_through_gfs_has_the_time_of_the_store(job, start_job, servers, bucket, direct, behind):
    gfs = start_job(uri=f"gfs://{servers.address}/data")
    with ThreadPoolExecutor() as pool:
        with behind.hold("PutObject", "resource", after=True) as response:
            written = pool.submit(gfs.write, "resource", NEW)
            response.wait()
            stored = bucket.head("resource")["LastModified"].timestamp()
            eventually(lambda: time.time() > stored + 1, what="a later second for the commit")
        written.result()
    assert job.fs.getFileStatus(job.path("resource")).getModificationTime() == stored * 1000
    direct.clear()
    assert job.fs.getFileStatus(job.path("resource")).getModificationTime() == stored * 1000
    assert direct.requests() == []


def test_a_file_written_through_gfs_survives_a_refusal_but_not_a_deletion(job, start_job, servers, bucket, direct):
    gfs = start_job(uri=f"gfs://{servers.address}/data")
    for key in ("refused", "deleted", "replaced"):
        gfs.write(key, NEW)
    with direct.refuse():
        assert job.fs.getFileStatus(job.path("refused")).getLen() == len(NEW)
        assert job.read("refused") == NEW
    bucket.delete("deleted")
    assert not job.fs.exists(job.path("deleted"))
    with raises("java.io.FileNotFoundException"):
        job.read("deleted")
    bucket.delete("replaced")
    bucket.put("replaced/part")
    assert not job.fs.isFile(job.path("replaced"))


def test_missing_names_and_directories_use_the_connector(job, servers, bucket, behind):
    servers.cli("fs", "ls", "/data/table")
    behind.clear()
    assert not job.fs.exists(job.path("table/new"))
    bucket.put("table/new", NEW)
    assert job.fs.getFileStatus(job.path("table/new")).getLen() == len(NEW)
    assert behind.requests() == []
    assert job.read("table/new") == NEW
    bucket.delete(KEY)
    bucket.delete("table/new")
    assert not job.fs.exists(job.path("table"))


def test_a_listing_updates_the_master(job, servers, bucket):
    directory = job.path("table")
    listings = [
        lambda: job.fs.listStatus(directory),
        lambda: job.fs.listStatus(job.path(KEY)),
        lambda: job.fs.globStatus(job.path("table/f*")),
        lambda: drain(job.fs.listStatusIterator(directory)),
        lambda: drain(job.fs.listLocatedStatus(directory)),
        lambda: drain(job.fs.listFiles(job.path(""), True)),
    ]
    for version, listing in enumerate(listings):
        before = job.read(KEY)
        bucket.put(KEY, f"version {version}".encode())
        assert job.read(KEY) == before
        assert len(list(listing())) == 1
        assert servers.cli("fs", "cat", f"/data/{KEY}") == f"version {version}"
        wait_until_cached(job, KEY, f"version {version}".encode())
    bucket.put("table/other", OLD)
    bucket.delete(KEY)
    job.fs.listStatus(directory)
    assert not job.fs.exists(job.path(KEY))


@pytest.mark.full
def test_a_listing_of_several_pages_is_compared(job, servers, bucket, behind):
    keys = [f"table/part-{index:04}" for index in range(1100)]
    bucket.put_many(dict.fromkeys(keys, b""))
    servers.cli("fs", "ls", "/data/table")
    listings = [job.fs.listStatus, lambda path: list(drain(job.fs.listStatusIterator(path)))]
    behind.clear()
    for listing in listings:
        listing(job.path("table"))
    assert behind.requests() == []
    for length, (listing, changed) in enumerate(itertools.product(listings, [keys[::549], keys[-40:]]), 1):
        bucket.put_many(dict.fromkeys(changed, bytes(length)))
        listing(job.path("table"))
        assert {job.fs.getFileStatus(job.path(key)).getLen() for key in changed} == {length}


def test_a_path_that_the_jvm_has_changed_uses_the_connector(job, start_job, bucket):
    other = start_job()
    other.write("staging/file", OLD)
    other.write("written", OLD)
    assert other.fs.rename(job.path("staging"), job.path("moved"))
    for key in ("written", "moved/file"):
        wait_until_cached(job, key, OLD)
        bucket.put(key, NEW)
        assert job.read(key) == NEW


def test_changes_are_decided_by_the_store(job, jvm, bucket):
    hadoop = job.java.org.apache.hadoop.fs
    context = hadoop.FileContext.getFileContext(job.path("").toUri(), job.configuration)
    bucket.put("source", NEW)
    changes = {
        "created": lambda: job.write("created", NEW, overwrite=False),
        "touched": lambda: job.fs.createNewFile(job.path("touched")),
        "parent": lambda: job.fs.mkdirs(job.path("parent/child")),
        "renamed": lambda: context.rename(
            job.path("source"), job.path("renamed"), jvm.gateway.new_array(hadoop.Options.Rename, 0)
        ),
    }
    for key, change in changes.items():
        bucket.put(key, OLD)
        wait_until_cached(job, key, OLD)
        bucket.delete(key)
        assert job.fs.exists(job.path(key))
        assert change() is not False
    assert bucket.contents() == {KEY: OLD, "created": NEW, "renamed": NEW, "touched": b""}


def test_an_uncached_file_that_was_replaced_is_never_mixed_up(job, servers, bucket):
    # In one directory, the first change would have the other files rechecked.
    bucket.put_many({"table/whole/f": OLD, "table/part/f": OLD, "table/deleted/f": OLD})
    servers.cli("fs", "ls", "-R", "/data/table")
    bucket.put_many({"table/whole/f": NEW + NEW, "table/part/f": NEW + NEW})
    bucket.delete("table/deleted/f")
    assert job.read("table/whole/f") == NEW + NEW
    with raises("java.io.IOException", "open it again"), job.open("table/part/f") as stream:
        job.java.Reads.positioned(stream, len(OLD) - 8, 8)
    assert job.fs.getFileStatus(job.path("table/part/f")).getLen() == 2 * len(NEW)
    with raises("java.io.FileNotFoundException"):
        job.read("table/deleted/f")
    assert not job.fs.exists(job.path("table/deleted/f"))


def test_goosefs_permissions_replace_those_of_the_store(job, start_job, servers, direct):
    guest = start_job({"goosefs.security.login.username": "guest"})
    with direct.refuse():
        assert guest.read(KEY) == OLD
    servers.cli("fs", "chmod", "600", f"/data/{KEY}")
    with raises("org.apache.hadoop.security.AccessControlException"):
        guest.read(KEY)


def test_a_listing_during_an_outage_is_honoured_afterwards(job, start_job, servers, bucket):
    bucket.put("table/probe", OLD)
    job = start_job(SHORT_TIMEOUTS)
    wait_until_cached(job, "table/probe", OLD)
    with servers.outage("master-hung"):
        bucket.put(KEY, NEW)
        assert job.fs.getFileStatus(job.path(KEY)).isFile()
        assert len(job.fs.listStatus(job.path("table"))) == 2
    wait_until_cached(job, "table/probe", OLD)
    assert job.read(KEY) == NEW


def test_a_restarted_master_rechecks_a_known_file(job, servers, bucket):
    with servers.outage("master-dead"):
        bucket.put(KEY, NEW)
        assert job.read(KEY) == NEW
    wait_until_cached(job, KEY, NEW)
