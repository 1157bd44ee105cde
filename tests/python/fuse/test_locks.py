"""`flock`, POSIX and open file description locks between mounts."""

import errno
import os
import signal

import pytest

from conftest import eventually
from fuse.conftest import (
    APPEND,
    LONG_TIMEOUTS,
    MIB,
    NO_PERIODIC_COMMITS,
    REWRITE,
    UPDATE,
    fails,
    master_calls,
    needs_expiry,
    needs_root,
)
from fuse.process import together

KINDS = ["flock", "posix", "ofd"]
SHORT_SESSION = "goosefs.fuse.session.timeout=3s"
every_kind = pytest.mark.parametrize("kind", KINDS)


def hold(process, name, kind):
    """Opens and locks a file, and returns the descriptor."""
    fd = process.create(name, UPDATE)
    assert process.try_lock(fd, kind)
    return fd


def begin_waiting(process, name, kind):
    """Opens a locked file, blocks in a request for its lock, and returns the descriptor."""
    fd = process.create(name, UPDATE)
    process.start("lock", fd, kind)
    process.wait_until_blocked()
    return fd


@every_kind
@pytest.mark.not_about_open
def test_an_exclusive_lock_has_one_holder(hosts, start_process, kind):
    a, b = hosts
    neighbor, held = start_process(a.mount), hold(a, "f", kind)
    assert not b.is_free("f", kind)
    begin_waiting(b, "f", kind)
    assert not neighbor.is_free("f", kind)
    assert not b.is_done()
    a.unlock(held, kind)
    b.result()
    assert not a.try_lock(held, kind, "shared")


@every_kind
@pytest.mark.not_about_open
def test_shared_locks_exclude_only_exclusive_ones(hosts, kind):
    a, b = hosts
    first, second = a.create("f", UPDATE), b.create("f", UPDATE)
    assert a.try_lock(first, kind, "shared") and b.try_lock(second, kind, "shared")
    assert not b.try_lock(second, kind)
    a.unlock(first, kind)
    assert b.try_lock(second, kind)
    assert not a.try_lock(first, kind, "shared")
    assert b.try_lock(second, kind, "shared") and a.try_lock(first, kind, "shared")


@pytest.mark.parametrize("kind", ["posix", "ofd"])
@pytest.mark.not_about_open
def test_ranges_are_split_merged_and_reported(hosts, kind):
    a, b = hosts
    first, second = a.create("f", UPDATE), b.create("f", UPDATE)
    assert a.try_lock(first, kind, "exclusive", 10, 10) and a.try_lock(first, kind, "exclusive", 20, 10)
    assert b.conflict(second, "shared", 0, 0) == ("exclusive", 10, 20)
    assert b.try_lock(second, kind, "exclusive", 0, 10) and b.try_lock(second, kind, "shared", 30, 0)
    assert not b.try_lock(second, kind, "shared", 29, 1)
    assert a.conflict(first, "exclusive", 1 << 40, 1) == ("shared", 30, 0)
    assert a.conflict(first, "shared", 1 << 40, 1) is None
    a.unlock(first, kind, 15, 5)
    found = [b.conflict(second, "exclusive", start, 1) for start in (14, 15, 19, 20)]
    assert found == [("exclusive", 10, 5), None, None, ("exclusive", 20, 10)]


@pytest.mark.not_about_open
def test_fcntl_locks_conflict_with_each_other_but_not_with_flock(hosts):
    a, b = hosts
    hold(a, "f", "posix")
    assert (b.is_free("f", "ofd"), b.is_free("f", "flock")) == (False, True)


@pytest.mark.not_about_open
def test_closing_any_descriptor_releases_a_posix_lock(hosts):
    a, b = hosts
    hold(a, "f", "posix")
    assert a.system("true") == 0
    assert not b.is_free("f", "posix")
    a.close(a.open("f", os.O_RDONLY))
    assert b.is_free("f", "posix")


@pytest.mark.parametrize("kind", ["flock", "ofd"])
@pytest.mark.not_about_open
def test_other_locks_last_until_the_last_copy_of_their_descriptor_closes(hosts, kind):
    a, b = hosts
    held = hold(a, "f", kind)
    copy = a.dup(held)
    assert not a.is_free("f", kind)
    a.close(held)
    assert not b.is_free("f", kind)
    a.close(copy)
    eventually(lambda: b.is_free("f", kind))


@every_kind
@pytest.mark.not_about_open
def test_a_killed_process_releases_its_lock(hosts, kind):
    a, b = hosts
    hold(a, "f", kind)
    begin_waiting(b, "f", kind)
    a.popen.kill()
    b.result()


@pytest.mark.not_about_open
def test_a_process_that_is_killed_behind_a_slow_unlock_leaves_no_lock(
    cluster, bucket, proxy, start_mount, start_process
):
    mount = start_mount(cluster)
    holder, waiter = start_process(mount), start_process(mount)
    fd, waiting = hold(holder, "f", "flock"), waiter.open("f", os.O_RDONLY)
    holder.write(fd, b"data")
    with proxy.hold("PutObject") as held:
        holder.start("unlock", fd, "flock")
        held.wait()
        waiter.start("lock", waiting, "flock")
        waiter.wait_until_blocked()
        waiter.popen.kill()
        waiter.popen.wait(15)
        eventually(lambda: mount.metric("open_handles") == 1)
    holder.result()
    eventually(lambda: holder.is_free("f", "flock"))


@every_kind
@pytest.mark.not_about_open
def test_local_lock_keeps_locks_within_the_mount(start_scratch, start_process, kind):
    local = start_scratch("local_lock")
    holder, neighbor, remote = map(start_process, [local, local, start_scratch()])
    hold(holder, "f", kind)
    assert (neighbor.is_free("f", kind), remote.is_free("f", kind)) == (False, True)


@every_kind
@pytest.mark.needs_lookup("a bound file stays with its inode when its path changes")
def test_a_lock_follows_a_rewrite_and_a_rename(hosts, start_process, kind):
    a, b = hosts
    neighbor, held = start_process(a.mount), hold(a, "f", kind)
    for writer in (b, neighbor):
        writer.write_file("f", b"rewritten")
        assert not b.is_free("f", kind) and not neighbor.is_free("f", kind)
    b.rename("f", "moved")
    b.write_file("f", b"another file")
    assert (b.is_free("moved", kind), b.is_free("f", kind)) == (False, True)
    a.unlock(held, kind)
    assert b.is_free("moved", kind)


@every_kind
def test_a_lock_on_a_removed_file_does_not_pass_to_a_new_one(hosts, kind):
    a, b = hosts
    held = hold(a, "f", kind)
    a.unlink("f")
    hold(b, "f", kind)
    a.unlock(held, kind)
    a.close(held)
    assert not a.is_free("f", kind)


@pytest.mark.parametrize("script", ["rm f", "mv f old", "touch new; mv new f"])
@needs_expiry
def test_a_new_holder_sees_that_its_file_has_lost_its_name(start_scratch, start_process, script):
    a, b = start_process(start_scratch(LONG_TIMEOUTS)), start_process(start_scratch(LONG_TIMEOUTS))
    held = hold(a, "f", "flock")
    waiting = begin_waiting(b, "f", "flock")
    a.mount.sh(f"{script}; touch f")
    a.close(held)
    b.result()
    assert b.stat("f").st_ino != b.fstat(waiting).st_ino


@pytest.mark.not_about_open
def test_locks_and_waits_survive_a_failover(group, mount_group, start_process):
    first, second = mount_group(), mount_group()
    holder, checker, waiter = map(start_process, [first, second, second])
    held = {kind: hold(holder, kind, kind) for kind in KINDS}
    waiting = begin_waiting(waiter, "flock", "flock")
    group.kill(group.leader())
    assert not any(checker.is_free(kind, kind) for kind in KINDS)
    assert not waiter.is_done()
    for kind, fd in held.items():
        holder.write(fd, b"after the failover")
        holder.unlock(fd, kind)
    waiter.result()
    assert waiter.read_all(waiting) == b"after the failover"
    assert checker.is_free("posix", "posix") and checker.is_free("ofd", "ofd")


@pytest.mark.not_about_open
def test_only_the_locks_of_a_dead_mount_expire(start_scratch, start_process):
    idle, restarted, dead, checker = (start_process(start_scratch(SHORT_SESSION)) for _ in range(4))
    hold(idle, "idle", "flock")
    hold(restarted, "restarted", "flock")
    restarted.mount.replace_daemon()
    for kind in KINDS:
        hold(dead, kind, kind)
        assert not checker.is_free(kind, kind)
    dead.mount.kill()
    # The default timeout would take longer than this.
    eventually(lambda: all(checker.is_free(kind, kind) for kind in KINDS), 20)
    assert not checker.is_free("idle", "flock") and not checker.is_free("restarted", "flock")


@pytest.mark.parametrize(("kind", "release"), [("flock", "unlock"), ("posix", "close")])
@pytest.mark.not_about_open
def test_a_holder_that_lost_its_session_gets_errors_and_commits_nothing(start_scratch, start_process, kind, release):
    mount = start_scratch(f"{SHORT_SESSION},{NO_PERIODIC_COMMITS}")
    holder, neighbor, successor = map(start_process, [mount, mount, start_scratch()])
    for name in ["locked", "guarded", "child"]:
        successor.write_file(name, b"old")
    held = hold(holder, "locked", kind)
    holder.write(held, b"late")
    guarded = holder.create("guarded", REWRITE, b"late")
    with mount.paused():
        taken = begin_waiting(successor, "locked", kind)
        successor.result(20)
        assert successor.read_all(taken) == b"old"
        successor.write(taken, b"successor")
        successor.close(taken)

    def is_read_refused():
        try:
            holder.read_all(held)
        except OSError as error:
            return error.errno == errno.EIO

    for call, *arguments in [(holder.write, held, b"late"), (holder.try_lock, held, kind), (holder.close, guarded)]:
        with fails(errno.EIO):
            call(*arguments)
    # The page cache serves reads until the daemon has invalidated it.
    eventually(is_read_refused)
    assert holder.system("echo late | tee -a child") != 0
    neighbor.write_file("unrelated", b"data")
    with fails(errno.EIO):
        holder.unlock(held, kind) if release == "unlock" else holder.close(held)

    holder.write_file("afterwards", b"data")
    assert holder.read_all(hold(holder, "locked", kind)) == b"successor"
    expected = {"locked": b"successor", "guarded": b"old", "child": b"old", "unrelated": b"data", "afterwards": b"data"}
    assert {name: successor.read_file(name) for name in successor.listdir()} == expected


@every_kind
@pytest.mark.parametrize("number", [signal.SIGALRM, signal.SIGKILL], ids=["handled", "fatal"])
@pytest.mark.not_about_open
def test_a_signal_ends_a_wait_and_leaves_no_lock(hosts, kind, number):
    a, b = hosts
    held = hold(a, "f", kind)
    b.handle(signal.SIGALRM)
    begin_waiting(b, "f", kind)
    b.popen.send_signal(number)
    if number == signal.SIGKILL:
        b.popen.wait(20)
    else:
        with fails(errno.EINTR):
            b.result(20)
    a.unlock(held, kind)
    for _ in range(5):
        assert a.is_free("f", kind)


@every_kind
def test_the_next_holder_sees_the_writes_of_the_last_through_open_descriptors(start_scratch, start_process, kind):
    a, b = (start_process(start_scratch(f"{LONG_TIMEOUTS},{NO_PERIODIC_COMMITS}")) for _ in range(2))
    a.write_file("f", b"old")
    first, second, reader = a.open("f", os.O_RDWR), b.open("f", os.O_RDWR), b.open("f", os.O_RDONLY)
    assert b.read_all(second) == b"old"
    for data in [b"new", b"much longer", b"x"]:
        a.lock(first, kind)
        a.pwrite(first, data, 0)
        a.ftruncate(first, len(data))
        a.unlock(first, kind)
        b.lock(second, kind, "shared")
        assert (b.fstat(second).st_size, b.read_all(second), b.read_all(reader)) == (len(data), data, data)
        b.unlock(second, kind)


@pytest.mark.not_about_open
def test_unlock_commits_the_holders_appends_but_not_its_rewrites(start_scratch, start_process):
    a, b = (start_process(start_scratch(NO_PERIODIC_COMMITS)) for _ in range(2))
    for name in ["log", "checkpoint"]:
        b.write_file(name, b"old")
    held = hold(a, "lock", "flock")
    a.create("log", APPEND, b" line")
    a.create("checkpoint", REWRITE, b"half")
    a.unlock(held, "flock")
    assert (b.read_file("log"), b.read_file("checkpoint")) == (b"old line", b"old")


@every_kind
def test_a_locked_counter_loses_no_increment(hosts, start_process, kind):
    a, b = hosts
    a.write_file("counter", b"0")
    together(*((process, "increment", "counter", kind, 15) for process in (a, b, start_process(a.mount))))
    assert b.read_file("counter") == b"45"


@pytest.mark.not_about_open
def test_hosts_write_their_own_locked_ranges_at_the_same_time(hosts):
    a, b = hosts
    a.write_file("f", b"0" * 16)
    together((a, "increment_record", "f", 0, 30), (b, "increment_record", "f", 8, 30))
    assert a.read_file("f") == b"00000030" * 2


def test_sqlite_transactions_on_two_mounts(hosts):
    a, b = hosts
    a.sql("db", "CREATE TABLE counter (n); INSERT INTO counter VALUES (0); CREATE TABLE history (n UNIQUE, filler)")
    transaction = """
        BEGIN IMMEDIATE;
        UPDATE counter SET n = n + 1;
        INSERT INTO history SELECT n, randomblob(3000) FROM counter;
        COMMIT
    """
    together(*((host, "sql", "db", transaction, 15) for host in hosts))
    for host in hosts:
        assert host.sql("db", "PRAGMA integrity_check") == [("ok",)]
        assert host.sql("db", "SELECT max(counter.n), count(*) FROM counter, history") == [(30, 30)]
    assert b.listdir() == ["db"]


@every_kind
@pytest.mark.not_about_open
def test_an_uncontended_lock_and_unlock_cost_two_master_calls(shared, scratch, start_process, kind):
    process = start_process(scratch)
    process.write_file("f", b"data")
    # The first lock opens the session.
    fd = hold(process, "f", kind)
    process.unlock(fd, kind)
    with master_calls(shared) as calls:
        for _ in range(10):
            process.lock(fd, kind)
            process.unlock(fd, kind)
    assert 0 < calls.total() <= 20, calls


@pytest.mark.parametrize("options", ["", pytest.param("allow_other", marks=needs_root)])
@pytest.mark.needs_lookup("a bound file cannot move to its replacement while a descriptor has O_TRUNC")
def test_lock_files_that_come_and_go_can_always_be_created(start_scratch, start_process, options):
    processes = [start_process(mount) for mount in [start_scratch(options), start_scratch(options)] * 3]
    flags = [UPDATE, REWRITE, REWRITE, UPDATE, UPDATE, REWRITE]
    calls = [(process, "cycle_lock_file", "lock", mode, 2) for process, mode in zip(processes, flags, strict=True)]
    # At the end of each round, the last process must create the file itself, even if it has lost a race for the name.
    assert sum(sum(together(*calls)) for _ in range(25)) > 0


@pytest.mark.parametrize("options", ["ro", pytest.param("ro,passthrough", marks=needs_root)])
@pytest.mark.not_about_open
def test_an_inherited_descriptor_does_not_keep_a_dead_holders_posix_lock(start_scratch, start_process, options):
    other = start_process(start_scratch())
    other.write_file("f", bytes(MIB))
    holder = start_process(start_scratch(options))
    holder.lock(holder.open("f", os.O_RDONLY), "posix", "shared")
    child = holder.fork_idle_child()
    try:
        assert not other.is_free("f", "posix")
        holder.popen.kill()
        eventually(lambda: other.is_free("f", "posix"))
    finally:
        os.kill(child, signal.SIGKILL)


@pytest.mark.not_about_open
def test_a_lock_outlasts_its_session_until_the_holders_commit_is_settled(cluster, proxy, start_mount, start_process):
    holder = start_process(start_mount(cluster, options=SHORT_SESSION))
    waiter = start_process(start_mount(cluster))
    holder.write_file("data", b"old")
    holder.write_file("lock", b"")
    hold(holder, "lock", "flock")
    with proxy.hold("PutObject", "*data") as upload:
        holder.start("write_file", "data", b"new")
        upload.wait()
        with holder.mount.paused():
            eventually(lambda: "/data/lock" not in cluster.cli("fsadmin", "locks"), what="the session to expire")
            assert not waiter.is_free("lock", "flock")
            begin_waiting(waiter, "lock", "flock")
    waiter.result()
    assert waiter.read_file("data") == b"new"
