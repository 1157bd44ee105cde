"""The name of an official client's failed write becomes usable again, and that of a running write does not."""

import errno
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from goosefs import WriteType
from goosefs.exceptions import AlreadyExists, GoosefsError

from conftest import eventually, get
from fleet.conftest import MIB, SECONDS, content
from fuse.mount import Mount, why_unavailable


def test_a_running_or_idle_writer_keeps_its_name(fs):
    for n, write_type in enumerate([WriteType.CacheThrough, WriteType.MustCache]):
        with fs.create_file(f"/data/{n}", write_type=write_type) as writer:
            with pytest.raises(AlreadyExists):
                fs.write_file(f"/data/{n}", b"second", write_type=write_type)
            writer.write(b"first")
        assert fs.read_file(f"/data/{n}") == b"first"


@pytest.mark.full
@pytest.mark.parametrize("write_type", [WriteType.CacheThrough, WriteType.MustCache], ids=str)
def test_writes_that_a_killed_worker_failed_can_be_repeated(start_fleet, write_type):
    fleet = start_fleet(1)
    client = fleet.client()
    writer = client.create_file("/data/open", write_type=write_type)
    writer.write(content(0, 2 * MIB))
    eventually(lambda: list((fleet.directory / "worker0").rglob("*.data*")), SECONDS, "the block's stream")
    fleet.worker(0).close()
    with pytest.raises(GoosefsError):
        writer.close()
    with pytest.raises(GoosefsError):
        client.write_file("/data/unopened", b"lost", write_type=write_type)
    fleet.start_workers(0)
    client = fleet.client()
    if write_type == WriteType.MustCache:
        # Without a stream, this file cannot be told from that of an idle writer.
        with pytest.raises(AlreadyExists):
            client.write_file("/data/unopened", b"again", write_type=write_type)
        fleet.run("fs", "rm", "/data/unopened")
    for path in ["/data/open", "/data/unopened"]:
        client.write_file(path, b"again", write_type=write_type)
        assert client.read_file(path) == b"again"


@pytest.mark.full
def test_the_object_of_a_broken_write_stays_and_becomes_readable(start_fleet, bucket, proxy):
    fleet = start_fleet(1)
    client = fleet.client()
    with ThreadPoolExecutor() as threads, proxy.hold("PutObject", "file", after=True) as held:
        write = threads.submit(client.write_file, "/data/file", b"stored", write_type=WriteType.CacheThrough)
        held.wait()
        fleet.worker(0).close()
        assert isinstance(write.exception(SECONDS), GoosefsError)
    fleet.start_workers(0)
    eventually(lambda: fleet.attempt("fs", "cat", "/data/file").stdout == "stored", SECONDS, "the object")
    assert bucket.get("file") == b"stored"


@pytest.mark.full
def test_a_new_leader_frees_the_name_of_a_broken_write_and_no_other(start_fleet):
    fleet = start_fleet(1)
    client = fleet.client()
    idle = client.create_file("/data/idle", write_type=WriteType.MustCache)
    broken = client.create_file("/data/broken", write_type=WriteType.Through)
    fleet.worker(0).close()
    with pytest.raises(GoosefsError):
        broken.close()
    fleet.start_workers(0)
    running = fleet.client().create_file("/data/running", write_type=WriteType.Through)
    fleet.fail_over()
    client = fleet.client()
    eventually(lambda: "/data/broken" not in fleet.run("fs", "ls", "/data"), SECONDS, "the removal")
    for path, writer in {"/data/idle": idle, "/data/running": running}.items():
        with pytest.raises(AlreadyExists):
            client.write_file(path, b"second", write_type=WriteType.Through)
        writer.cancel()


@pytest.mark.full
def test_a_writer_keeps_its_name_while_its_worker_is_silent(start_fleet):
    fleet = start_fleet(1, {"goosefs.master.worker.timeout": "1h"})
    client = fleet.client()

    def opened_uploads():
        page = eventually(lambda: get(fleet.workers[0][1], "/metrics/prometheus"))
        return int(re.search(r"^goosefs_worker_store_write_streams\S* (\d+)$", page, re.M)[1])

    before = opened_uploads()
    with client.create_file("/data/file", write_type=WriteType.Through) as writer:
        # A worker that is paused while it opens the upload would time out its call to the master.
        eventually(lambda: opened_uploads() > before, SECONDS, "the upload")
        with fleet.paused_worker(0), pytest.raises(AlreadyExists):
            client.create_file("/data/file", write_type=WriteType.MustCache)
        writer.write(b"first")
    assert client.read_file("/data/file") == b"first"


@pytest.mark.full
def test_a_mount_can_take_the_name_of_a_broken_write(start_fleet, s3_server, bucket):
    if reason := why_unavailable():
        pytest.skip(reason)
    fleet = start_fleet(1, endpoint=s3_server.endpoint, flags=["--wPolicy", "CACHE_THROUGH"])
    writer = fleet.client().create_file("/data/file", write_type=WriteType.Through)

    def write_unless_busy():
        try:
            return (mount / "file").write_bytes(b"again")
        except OSError as error:
            assert error.errno == errno.EBUSY
            return 0

    with Mount(fleet) as mount:
        assert not write_unless_busy()
        fleet.worker(0).close()
        with pytest.raises(GoosefsError):
            writer.close()
        fleet.start_workers(0)
        eventually(write_unless_busy, SECONDS, "the name to be free")
    assert bucket.get("file") == b"again"
