"""Applications keep running while the daemon is killed or hands over to a new one."""

import contextlib
import errno
import os
import shutil
import signal
import types

import pytest

from conftest import eventually, free_ports
from fuse.conftest import (
    APPEND,
    LONG_TIMEOUTS,
    MIB,
    NO_PERIODIC_COMMITS,
    NO_TIMEOUTS,
    REWRITE,
    SMALL_SPOOL,
    SMALL_STREAM_LIMIT,
    UPDATE,
    consistently,
    content,
    fails,
    needs_resend,
)
from line import Line

every_way = pytest.mark.parametrize("how", ["kill", "terminate", "restart"])


def kill_and_reap(pid):
    """Kills a daemon without waiting for its successor, which may need something that the test holds back."""
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not os.path.exists(f"/proc/{pid}"), what="the supervisor to reap the daemon")


@every_way
@pytest.mark.needs_lookup("all descriptors of a bound file have one version")
def test_descriptors_and_mappings_keep_their_files(hosts, how):
    a, b = hosts
    names = ["plain", "rewritten", "replaced", "removed", "unlinked", "left", "right", "mapped"]
    data = {name: content(MIB + seed, seed) for seed, name in enumerate(names)}
    for name in names:
        b.write_file(name, data[name])
    files = {name: a.open(name, os.O_RDONLY) for name in names[:-1]}
    inodes = {name: a.fstat(fd).st_ino for name, fd in files.items()}
    a.map_file("mapped")
    a.unlink("unlinked")
    script = "echo new >rewritten; echo new >t; mv t replaced; rm removed; mv left t; mv right left; mv t right"
    assert b.system(script) == 0
    for _ in range(2):
        a.mount.replace_daemon(how)
        # New handles and inodes must not take the numbers of the old ones.
        assert [a.read_all(a.open(name, os.O_RDONLY)) for name in ["rewritten", "replaced"]] == [b"new\n"] * 2
    for name, fd in files.items():
        assert a.read_all(fd) == data[name], name
        assert (a.fstat(fd).st_ino, a.fstat(fd).st_size) == (inodes[name], len(data[name]))
        a.close(fd)
    assert a.read_mapping("mapped") == data["mapped"]


@every_way
@pytest.mark.not_about_open
def test_working_directories_and_listings_continue(hosts, how):
    a, b = hosts
    # The names exceed the C library's buffer, so the listing needs further requests.
    names = [f"{n:0250}" for n in range(150)]
    assert b.system(f"mkdir -p d/cwd d/many; echo data >d/cwd/f; cd d/many; mkdir {' '.join(names)}") == 0
    directory, first = a.open("d", os.O_RDONLY), a.begin_listing("d/many")
    a.chdir("d/cwd")
    a.mount.replace_daemon(how)
    assert sorted([first, *a.finish_listing("d/many")]) == names
    assert (a.getcwd(), a.read_file("f")) == (str(a.mount / "d/cwd"), b"data\n")
    a.write_file("new", b"data")
    a.mkdir("made", dir_fd=directory)
    assert (sorted(a.listdir(directory)), b.read_file("d/cwd/new")) == (["cwd", "made", "many"], b"data")


@every_way
def test_uncommitted_writes_in_the_spool_are_kept(start_scratch, start_process, how):
    a, b = start_process(start_scratch(NO_PERIODIC_COMMITS)), start_process(start_scratch())
    stream, old = content(6 * MIB), ["rewritten", "patched", "log", "streamed"]
    for name in old:
        b.write_file(name, b"the old content")
    files = {
        "new": a.create("new", REWRITE, b"one"),
        "rewritten": a.create("rewritten", REWRITE, b"one"),
        "patched": a.create("patched", UPDATE, b"one"),
        "log": a.create("log", APPEND, b" one"),
        "streamed": a.create("streamed", REWRITE, stream),
    }
    unlinked = a.create("unlinked", REWRITE, b"one")
    a.unlink("unlinked")
    a.mount.replace_daemon(how)
    for fd in [*files.values(), unlinked]:
        a.write(fd, b" two")
    a.mount.replace_daemon(how)
    assert {b.read_file(name) for name in ["rewritten", "patched", "streamed"]} == {b"the old content"}
    assert a.read_all(unlinked) == b"one two"
    for fd in [*files.values(), unlinked]:
        a.close(fd)
    assert {name: b.read_file(name) for name in b.listdir()} == {
        "new": b"one two",
        "rewritten": b"one two",
        "patched": b"one two content",
        "log": b"the old content one two",
        "streamed": stream + b" two",
    }
    eventually(lambda: a.mount.metric("spool_bytes") == 0)


@pytest.mark.not_about_open
def test_a_stream_without_a_copy_fails_loudly_after_a_kill(start_scratch, start_process):
    a, b = start_process(start_scratch(SMALL_SPOOL)), start_process(start_scratch())
    b.write_file("f", b"old")
    fd = a.create("f", REWRITE, content(8 * MIB))
    a.mount.replace_daemon()
    with fails(errno.EIO):
        a.write(fd, b"more")
    with fails(errno.EIO):
        a.close(fd)
    assert a.read_file("f") == b.read_file("f") == b"old"
    a.write_file("f", b"next")
    assert b.read_file("f") == b"next"


def test_a_rotated_log_is_not_taken_for_the_file_that_replaces_it_after_a_kill(start_scratch, start_process):
    a, b = start_process(start_scratch()), start_process(start_scratch())
    fd = a.create("log", REWRITE, b"first\n")
    a.rename("log", "log.1")
    a.mount.replace_daemon()
    a.write_file("new", b"other\n")
    a.rename("new", "log")
    a.write(fd, b"second\n")
    a.close(fd)
    assert (b.read_file("log.1"), b.read_file("log")) == (b"first\nsecond\n", b"other\n")


@pytest.mark.parametrize("how", ["terminate", "restart"])
@pytest.mark.not_about_open
def test_a_handover_waits_for_a_stream_without_a_copy(start_scratch, start_process, how):
    mount, data = start_scratch(SMALL_STREAM_LIMIT), content(8 * MIB)
    writer, old = start_process(mount), mount.pid
    fd = writer.create("f", REWRITE, data)
    command = mount.spawn("restart", mount.path) if how == "restart" else os.kill(old, signal.SIGTERM)
    try:
        consistently(lambda: mount.pid == old and (command is None or command.poll() is None))
        writer.write_file("other", b"data")
        writer.write_all(fd, data)
        writer.close(fd)
        eventually(lambda: mount.pid != old, what="a new daemon")
        assert command is None or command.wait(30) == 0
    finally:
        if command:
            command.kill()
            print(*command.communicate())
    assert (start_scratch() / "f").read_bytes() == data * 2


@pytest.mark.parametrize("after", [False, True], ids=["before-the-store", "after-the-store"])
@pytest.mark.not_about_open
@needs_resend
def test_an_append_that_is_killed_in_its_commit_is_applied_once(mount, bucket, proxy, start_process, after):
    writer = start_process(mount)
    writer.write_file("log", b"first\n")
    fd, daemon = writer.create("log", APPEND, b"second\n"), mount.pid
    with proxy.hold(("PutObject", "CompleteMultipartUpload"), "log", after=after) as held:
        writer.start("fsync", fd)
        held.wait()
        kill_and_reap(daemon)
    writer.result()
    writer.write(fd, b"third\n")
    writer.close(fd)
    assert writer.read_file("log") == bucket.get("log") == b"first\nsecond\nthird\n"


@pytest.mark.parametrize("is_applied", [False, True], ids=["request-lost", "reply-lost"])
@pytest.mark.parametrize(
    ("call", "expected"),
    [
        pytest.param(("mkdir", "new"), ["new", "old"], id="mkdir"),
        pytest.param(("open", "new", UPDATE | os.O_EXCL), ["new", "old"], id="create"),
        pytest.param(("unlink", "old"), [], id="unlink"),
        pytest.param(("rename", "old", "new"), ["new"], id="rename"),
    ],
)
@pytest.mark.not_about_open
@needs_resend
def test_a_request_in_flight_succeeds_once(start_local, start_mount, start_process, call, expected, is_applied):
    cluster = start_local()
    cluster.cli("fs", "mkdir", "/d")
    observer = start_mount(cluster, "/d", NO_TIMEOUTS)
    with contextlib.closing(Line(*free_ports(1), cluster.ports["rpc"])) as line:
        mount = start_mount(types.SimpleNamespace(binary=cluster.binary, address=f"127.0.0.1:{line.port}"), "/d")
        process, daemon = start_process(mount), mount.pid
        process.write_file("old", b"data")
        if is_applied:
            # The observer sees the change while the reply is still on the line.
            line.delay = 0.25
            process.start(*call)
            eventually(lambda: sorted(os.listdir(observer.path)) == expected, what="the change")
            line.hold()
        else:
            line.hold()
            process.start(*call)
            process.wait_until_blocked()
        kill_and_reap(daemon)
        line.delay = 0
        line.release()
        process.result()
        assert sorted(process.listdir()) == sorted(os.listdir(observer.path)) == expected


@pytest.mark.parametrize("cause", ["a rewrite", "an earlier restart"])
@pytest.mark.needs_lookup("the test waits for the lookup of the retry")
@needs_resend
def test_the_kernels_retry_of_a_stale_open_survives_a_restart(start_local, start_mount, start_process, cause):
    cluster = start_local()
    writer = start_mount(cluster, "/")
    (writer / "f").write_bytes(b"old")
    with contextlib.closing(Line(*free_ports(1), cluster.ports["rpc"])) as line:
        distant = types.SimpleNamespace(binary=cluster.binary, address=f"127.0.0.1:{line.port}")
        mount = start_mount(distant, "/", LONG_TIMEOUTS)
        reader = start_process(mount)
        reader.stat("f")
        if cause == "an earlier restart":
            mount.replace_daemon()
            reader.stat(".")
        (writer / "f").write_bytes(b"newer")
        # If a cached name leads to another node, the kernel drops it and looks it up once more.
        daemon, lookups = mount.pid, mount.requests("lookup") + (2 if cause == "a rewrite" else 1)
        line.delay = 0.2
        reader.start("read_file", "f")
        eventually(lambda: mount.requests("lookup") >= lookups, what="the lookup between the two attempts")
        line.hold()
        kill_and_reap(daemon)
        line.delay = 0
        line.release()
        assert reader.result() == b"newer"
        (writer / "f").write_bytes(b"the newest")
        assert reader.read_file("f") == b"the newest"


@every_way
@pytest.mark.not_about_open
@needs_resend
def test_locks_and_waits_continue(hosts, start_process, how):
    a, b = hosts
    waiter, kinds = start_process(a.mount), ["flock", "posix", "ofd"]
    held, remote = {kind: a.create(kind, UPDATE) for kind in kinds}, b.create("remote", UPDATE)
    for kind, fd in held.items():
        a.lock(fd, kind)
    b.lock(remote, "flock")
    waiter.start("lock", waiter.create("remote", UPDATE), "flock")
    waiter.wait_until_blocked()
    a.mount.replace_daemon(how)
    assert not any(b.is_free(kind, kind) for kind in kinds)
    assert not waiter.is_done()
    b.unlock(remote, "flock")
    waiter.result()
    assert not b.is_free("remote", "flock")
    a.unlock(held["flock"], "flock")
    a.close(held["posix"])
    a.close(held["ofd"])
    eventually(lambda: all(b.is_free(kind, kind) for kind in kinds))


@every_way
@pytest.mark.not_about_open
def test_writes_under_range_locks_are_still_merged(hosts, how):
    a, b = hosts
    a.write_file("f", b"........")
    first, second = a.create("f", UPDATE), b.create("f", UPDATE)
    a.lock(first, "posix", "exclusive", 0, 4)
    a.pwrite(first, b"aaaa", 0)
    a.mount.replace_daemon(how)
    b.lock(second, "posix", "exclusive", 4, 4)
    b.pwrite(second, b"bbbb", 4)
    b.close(second)
    a.close(first)
    assert b.read_file("f") == b"aaaabbbb"


@pytest.mark.parametrize("how", [pytest.param("kill", marks=needs_resend), "terminate", "restart"])
def test_busy_programs_see_no_error(start_scratch, start_process, how):
    mount = start_scratch()
    appender, checker = start_process(mount), start_process(start_scratch())
    script = """
        set -e; n=0
        until test -e stop; do
            n=$((n + 1))
            mkdir d; echo $n | tee d/f >/dev/null; mv d/f f; rmdir d; cat f >>log; rm f
        done
        seq $n | cmp - log
    """
    checker.write_file("log", b"")
    appender.start("system", script)
    for _ in range(4):
        size = len(checker.read_file("log"))
        eventually(lambda size=size: appender.is_done() or len(checker.read_file("log")) > size, what="progress")
        mount.replace_daemon(how)
    checker.write_file("stop", b"")
    assert appender.result() == 0


@pytest.mark.not_about_open
def test_restart_moves_to_the_binary_of_the_command(scratch, start_process, tmp_path):
    binary, writer = shutil.copy(shutil.which(scratch.binary), tmp_path / "goosefs"), start_process(scratch)
    fd, old = writer.create("f", REWRITE, b"one"), scratch.pid
    scratch.cli("restart", scratch.path, binary=binary)
    assert scratch.pid != old
    assert os.path.samefile(f"/proc/{scratch.pid}/exe", binary)
    writer.write(fd, b" two")
    writer.close(fd)
    assert writer.read_file("f") == b"one two"
