"""Open `gfs://` streams while workers, masters and the store fail."""

import concurrent.futures
import contextlib
import stat
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from py4j.protocol import Py4JJavaError

from conftest import eventually
from fleet.conftest import MIB, ONE_REPLICA, SECONDS, content, start_fleet  # noqa: F401
from spark.gateway import Job, Jvm

pytestmark = pytest.mark.shared_cluster

INTERVAL = "goosefs.fuse.commit.interval"
SPOOL = "goosefs.user.file.spool"
WRITE_TYPE = "goosefs.user.file.writetype.default"
DATA = content(0, 2 * MIB + MIB // 2)


@pytest.fixture(scope="module")
def jvm(tmp_path_factory):
    with contextlib.closing(Jvm(tmp_path_factory.mktemp("jvm"), [])) as jvm:
        yield jvm


@pytest.fixture
def connect(jvm):
    def start(cluster, settings=()):
        base = {"goosefs.master.rpc.addresses": cluster.address, "goosefs.user.master.polling.timeout": "2min"}
        return Job(jvm, "gfs:///data", base | dict(settings))

    return start


def create(job, key, data):
    stream = job.fs.create(job.path(key))
    stream.write(data)
    return stream


def test_many_flushes_cost_one_upload(cluster, bucket, proxy, connect):
    job = connect(cluster, {INTERVAL: "1h"})
    stream = create(job, "log", b"")
    proxy.clear()
    for flush in [stream.hflush, stream.hsync] * 50:
        stream.write(b"line\n")
        flush()
    assert proxy.requests() == []
    job.close()
    assert bucket.contents() == {"log": b"line\n" * 100}
    stream.hsync()
    stream.close()
    assert len(proxy.requests("PutObject")) == 1


@pytest.mark.full
def test_an_exiting_jvm_publishes_only_flushed_data(cluster, bucket, tmp_path):
    with contextlib.closing(Jvm(tmp_path, [])) as own:
        job = Job(own, f"gfs://{cluster.address}/data", {INTERVAL: "1h", "fs.automatic.close": "false"})
        streams = [create(job, key, b"line") for key in ("flushed", "unflushed")]
        streams[0].hflush()
        own.process.terminate()
        own.process.wait(SECONDS)
    assert bucket.contents() == {"flushed": b"line"}


def test_closing_the_file_system_waits_for_a_running_commit(cluster, bucket, proxy, connect, jvm):
    job = connect(cluster, {INTERVAL: "0ms"})
    stream = create(job, "log", b"line")

    def is_close_waiting():
        stacks = jvm.java.Thread.getAllStackTraces().values()
        return any(frame.getMethodName() == "publishFlushed" for stack in stacks for frame in stack)

    with ThreadPoolExecutor() as pool, proxy.hold("PutObject") as held:
        stream.hflush()
        held.wait()
        closed = pool.submit(job.close)
        eventually(lambda: closed.done() or is_close_waiting(), SECONDS)
        assert not closed.done()
    closed.result()
    assert bucket.contents() == {"log": b"line"}


def test_copies_are_private_and_end_with_their_streams(cluster, connect, jvm, tmp_path):
    spool = tmp_path / "spool"
    job = connect(cluster, {f"{SPOOL}.dir": spool})

    def modes_of_copies():
        modes = []
        for descriptor in Path(f"/proc/{jvm.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if descriptor.readlink().parent == spool:
                    modes.append(stat.S_IMODE(descriptor.stat().st_mode))
        return modes

    streams = [create(job, key, DATA) for key in ("closed", "deleted")]
    assert modes_of_copies() == [0o600, 0o600]
    assert list(spool.iterdir()) == []
    streams[0].close()
    job.fs.delete(job.path("deleted"), False)
    eventually(lambda: not modes_of_copies(), SECONDS)


def test_an_append_to_a_large_object_uploads_only_the_new_bytes(cluster, bucket, proxy, connect):
    bucket.put("log", DATA * 2)
    job = connect(cluster)
    with contextlib.closing(job.fs.append(job.path("log"))) as stream:
        stream.write(b"line\n")
    assert bucket.get("log") == DATA * 2 + b"line\n"
    assert [request.request_bytes for request in proxy.requests(("PutObject", "UploadPart"))] == [5]


def test_a_stream_continues_a_file_that_the_cache_has_forgotten(cluster, bucket, connect):
    job = connect(cluster)
    job.write("log", b"a")
    with contextlib.closing(job.fs.append(job.path("log"))) as stream:
        stream.write(b"b")
        cluster.cli("fs", "rm", "--goosefsOnly", "/data/log")
    assert bucket.contents() == {"log": b"ab"}


def test_a_refused_flush_is_logged_and_fails_the_next_call(cluster, bucket, proxy, connect, jvm):
    stream = create(connect(cluster, {INTERVAL: "50ms"}), "refused", b"a")
    proxy.refuse("PutObject")
    stream.hflush()
    eventually(lambda: "Discarded the unpublished data of /data/refused" in jvm.log(), SECONDS)
    with pytest.raises(Py4JJavaError, match="StoreDeniedException"):
        stream.close()
    assert bucket.keys() == []


@pytest.mark.own_cluster
def test_streams_with_a_copy_survive_a_restart(cluster, bucket, connect):
    job = connect(cluster, {INTERVAL: "50ms"})
    log = create(job, "log", b"line")
    log.hflush()
    eventually(lambda: job.fs.getFileStatus(job.path("log")).getLen(), SECONDS)
    large = create(job, "large", DATA)
    unspooled = create(connect(cluster, {f"{SPOOL}.quota": "2MB"}), "unspooled", DATA)
    cluster.restart()
    for stream in (log, large):
        stream.write(DATA)
        stream.close()
    with pytest.raises(Py4JJavaError, match=f"no local copy.*raise {SPOOL}.quota"):
        unspooled.close()
    assert bucket.contents() == {"log": b"line" + DATA, "large": DATA * 2}


@pytest.mark.parametrize(("key", "value"), [("quota", "0"), ("stream.limit", "1MB"), ("dir", "/dev/null/spool")])
def test_a_stream_works_without_a_copy(cluster, bucket, connect, key, value):
    stream = create(connect(cluster, {INTERVAL: "50ms", f"{SPOOL}.{key}": value}), "file", DATA)
    stream.hflush()
    eventually(bucket.keys, SECONDS)
    stream.write(DATA)
    stream.close()
    assert bucket.contents() == {"file": DATA * 2}


@pytest.mark.full
@pytest.mark.own_cluster
@pytest.mark.parametrize("has_landed", [False, True])
def test_a_commit_that_a_crash_interrupts_is_applied_once(cluster, bucket, proxy, connect, jvm, has_landed):
    job = connect(cluster, {INTERVAL: "50ms", "goosefs.user.master.polling.timeout": "30s"})
    key = f"log-{has_landed}"
    job.write(key, b"a")
    stream = job.fs.append(job.path(key))
    with proxy.hold("PutObject", after=has_landed) as held:
        stream.write(b"b")
        stream.hflush()
        held.wait()
        eventually(lambda: bucket.get(key) == (b"ab" if has_landed else b"a"))
        cluster.kill()
        held.discard()
    eventually(lambda: f"Cannot publish the flushed data of /data/{key} yet" in jvm.log(), SECONDS)
    stream.write(b"c")
    stream.hflush()
    cluster.start()
    eventually(lambda: bucket.get(key).endswith(b"c"), SECONDS)
    stream.close()
    assert bucket.contents() == {key: b"abc"}


@pytest.mark.full
def test_streams_resend_the_blocks_that_a_restarted_worker_has_lost(start_fleet, connect):  # noqa: F811
    fleet = start_fleet(1)
    settings = ONE_REPLICA | {"goosefs.user.block.size.bytes.default": "1MB", f"{SPOOL}.quota": "16MB"}
    asynchronous = connect(fleet, settings | {WRITE_TYPE: "ASYNC_THROUGH"})
    cached = connect(fleet, settings | {WRITE_TYPE: "MUST_CACHE"})
    small = create(asynchronous, "small", DATA)
    larger_than_the_spool = create(cached, "large", DATA)
    eventually(lambda: len(fleet.blocks(0)) >= 4, SECONDS, "the first blocks")
    fleet.stop_worker(0)
    for block in fleet.blocks(0):
        block.unlink()
    fleet.start_workers(0)
    small.close()
    for _ in range(7):
        larger_than_the_spool.write(DATA)
    larger_than_the_spool.close()
    assert asynchronous.read("small") == DATA
    assert cached.read("large") == DATA * 8


@pytest.mark.full
@pytest.mark.parametrize("event", ["drain", "loss"])
def test_streams_leave_their_worker(start_fleet, bucket, connect, event):  # noqa: F811
    fleet = start_fleet(1)
    streams = []
    write_types = ["CACHE_THROUGH", "ASYNC_THROUGH", "MUST_CACHE"]
    for write_type in write_types:
        job = connect(fleet, ONE_REPLICA | {WRITE_TYPE: write_type, "goosefs.user.block.size.bytes.default": "1MB"})
        streams.append(create(job, write_type, DATA))
    eventually(lambda: len(fleet.blocks(0)) >= 4, SECONDS, "the first blocks")
    fleet.start_workers(1)
    if event == "drain":
        assert fleet.admin("drain", 0, "--wait")["state"] == "DRAINED"
    fleet.worker(0).close()
    fleet.fail_over()
    assert bucket.keys() == []
    for stream in streams:
        stream.write(b"end")
        stream.close()
    fleet.run("fs", "persist", "/data/MUST_CACHE")
    eventually(lambda: len(bucket.keys()) == len(write_types), SECONDS, "the uploads")
    assert bucket.contents() == dict.fromkeys(write_types, DATA + b"end")


@pytest.mark.full
@pytest.mark.own_cluster
def test_the_first_call_of_a_session_waits_for_a_master(cluster, bucket, connect):
    def first_call():
        job = connect(cluster)
        return job.fs.exists(job.path("file"))

    bucket.put("file")
    cluster.kill()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        call = threads.submit(first_call)
        assert cluster.run("fs", "ls", "/").returncode != 0
        assert not concurrent.futures.wait([call], timeout=10).done
        cluster.start()
        assert call.result(SECONDS)
