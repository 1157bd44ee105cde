"""Reads and writes while masters, workers and stores fail. `direct_io` keeps the page cache from hiding a failure."""

import concurrent.futures
import errno
import os
import signal

import pytest

from conftest import eventually, free_ports
from fuse.conftest import APPEND, MIB, NO_PERIODIC_COMMITS, REWRITE, SMALL_SPOOL, consistently, content, fails

pytestmark = pytest.mark.shared_cluster


@pytest.mark.not_about_open
def test_reads_survive_a_failover_and_the_loss_of_a_worker(group, mount_group):
    group.start_worker("second", *free_ports(2))
    mount, data = mount_group("direct_io,goosefs.user.block.size.bytes.default=1MB"), content(16 * MIB)
    (mount / "f").write_bytes(data)
    with open(mount / "f", "rb") as file:
        head = file.read(2 * MIB)
        group.kill(group.leader())
        group.processes["worker"].kill()
        assert (mount / "f").read_bytes() == data
        assert head + file.read() == data


@pytest.mark.own_cluster
@pytest.mark.not_about_open
def test_a_read_waits_for_the_only_worker_to_restart(cluster, bucket, mount):
    bucket.put("f", content(8 * MIB))
    with open(mount / "f", "rb", buffering=0) as file, concurrent.futures.ThreadPoolExecutor() as pool:
        head = file.read(1)
        cluster.kill()
        rest = pool.submit(file.read)
        cluster.start()
        assert head + rest.result() == content(8 * MIB)


def test_without_a_master_open_files_stay_readable_and_other_calls_time_out(group, mount_group):
    mount, data = mount_group("direct_io,attr_timeout=0,goosefs.fuse.request.timeout=2s"), content(6 * MIB)
    (group.directory / "ufs/f").write_bytes(data)
    with open(mount / "f", "rb") as file:
        eventually(lambda: any((group.directory / "worker").rglob("*.data")), what="the worker to authorize the file")
        for master in group.MASTERS:
            group.pause(master)
        with fails(errno.EIO):
            (mount / "d").mkdir()
        assert os.fstat(file.fileno()).st_size == len(data)
        assert file.read() == data
    for master in group.MASTERS:
        group.resume(master)
    eventually(lambda: os.access(mount / "f", os.R_OK))


@pytest.mark.own_cluster
@pytest.mark.parametrize("stop", ["stop", "kill"])
def test_open_writers_survive_a_restart_of_the_cluster(cluster, bucket, mount, start_process, stop):
    writer, data = start_process(mount), content(6 * MIB)
    writer.write_file("log", b"old ")
    files = [
        writer.create(*file) for file in [("large", REWRITE, data), ("small", REWRITE, b"1"), ("log", APPEND, b"1")]
    ]
    getattr(cluster, stop)()
    cluster.start()
    for fd in files:
        writer.write(fd, b"end")
        writer.close(fd)
    assert bucket.contents() == {"large": data + b"end", "small": b"1end", "log": b"old 1end"}


@pytest.mark.parametrize("successor", ["worker", "second"], ids=["restart", "loss"])
@pytest.mark.not_about_open
def test_a_stream_survives_the_failure_of_its_worker(group, mount_group, start_process, successor):
    writer, data = start_process(mount_group()), content(6 * MIB)
    fd = writer.create("f", REWRITE, data)
    group.processes["worker"].close()
    group.start_worker(successor, *(group.worker_ports if successor == "worker" else free_ports(2)))
    writer.write_all(fd, data)
    writer.close(fd)
    assert (group.directory / "ufs/f").read_bytes() == data * 2


@pytest.mark.own_cluster
@pytest.mark.not_about_open
def test_a_stream_without_a_copy_fails_loudly_after_a_restart(cluster, bucket, start_mount, start_process):
    writer = start_process(start_mount(cluster, options=SMALL_SPOOL))
    writer.write_file("f", b"old")
    fd = writer.create("f", REWRITE, content(12 * MIB))
    cluster.restart()
    with fails(errno.EIO):
        writer.close(fd)
    assert writer.read_file("f") == bucket.get("f") == b"old"


@pytest.mark.parametrize("flags", [REWRITE, os.O_RDWR, APPEND], ids=["rewrite", "patch", "append"])
def test_a_failed_commit_affects_only_its_writer(cluster, bucket, proxy, start_mount, start_process, flags):
    mount = start_mount(cluster, options=NO_PERIODIC_COMMITS)
    writer, reader = start_process(mount), start_process(mount)
    writer.write_file("f", b"the old content")
    reading, writing = reader.open("f", os.O_RDONLY), writer.create("f", flags, b"refused")
    with proxy.refuse("PutObject"), fails(errno.EACCES, errno.EIO):
        writer.fsync(writing)
    assert reader.read_file("f") == reader.read_all(reading) == b"the old content"
    for call, *arguments in [(writer.write, b"more"), (writer.fsync,), (writer.close,)]:
        with fails(errno.EACCES, errno.EIO):
            call(writing, *arguments)
    assert reader.read_all(reading) == bucket.get("f") == b"the old content"


@pytest.mark.parametrize("size", [10, 6 * MIB])
@pytest.mark.not_about_open
def test_a_new_file_that_the_store_refuses_leaves_no_name(cluster, bucket, proxy, mount, start_mount, size):
    other = start_mount(cluster)
    with proxy.refuse(("PutObject", "CreateMultipartUpload")), fails(errno.EACCES, errno.EIO):
        (mount / "f").write_bytes(content(size))
    eventually(lambda: os.listdir(other.path) == os.listdir(mount.path) == [], 10, "the name to disappear")
    with open(mount / "f", "xb") as file:
        file.write(b"data")
    assert bucket.contents() == {"f": b"data"}


@pytest.fixture(params=["listing", "read", "commit"])
def stalled(request, cluster, bucket, proxy, start_mount, start_process):
    """A process that is blocked on the store, the rule that holds its request, and the expected result."""
    # An open fetches the start of a file, so the read must be far from it.
    offset = 15 * MIB if request.param == "read" else 0
    bucket.put("d/f", bytes(offset) + b"data")
    process = start_process(start_mount(cluster, options="direct_io"))
    process.handle(signal.SIGALRM)
    process.handle(signal.SIGCHLD)
    # A stat of the directory itself would list it, to find its time.
    process.stat("d/f")
    if request.param == "listing":
        operation, call, expected = "ListObjects", ("listdir", "d"), ["f"]
    elif request.param == "read":
        operation, call, expected = (
            "GetObject",
            ("read_without_retry", process.open("d/f", os.O_RDONLY), offset),
            b"data",
        )
    else:
        operation, call, expected = "PutObject", ("libc", "fsync", process.create("new", REWRITE, b"data")), None
    with proxy.hold(operation) as held:
        process.start(*call)
        held.wait()
        process.wait_until_blocked()
        yield process, held, expected


@pytest.mark.parametrize(
    "signals",
    [[signal.SIGTERM], [signal.SIGKILL], [signal.SIGALRM, signal.SIGKILL]],
    ids=["term", "kill", "alarm-kill"],
)
@pytest.mark.not_about_open
def test_a_process_that_waits_for_a_stalled_store_can_be_killed(stalled, signals):
    process, held, _ = stalled
    *handled, fatal = signals
    for number in handled:
        # The kernel reports only the first signal of a request to the daemon.
        process.popen.send_signal(number)
        consistently(lambda: not process.is_done(), 0.3)
    process.popen.send_signal(fatal)
    # The request would time out only after 30 s or more.
    assert process.popen.wait(15) == -fatal
    held.release()
    assert (process.mount / "d/f").read_bytes().endswith(b"data")


@pytest.mark.not_about_open
def test_a_handled_signal_does_not_interrupt_a_wait_for_the_store(stalled):
    process, held, expected = stalled
    for number in (signal.SIGALRM, signal.SIGCHLD):
        process.popen.send_signal(number)
        consistently(lambda: not process.is_done(), 0.3)
    held.release()
    assert process.result() == expected
