"""Renames and deletes on a bucket that other programs write to."""

import os
import pty
import select
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from goosefs import WriteType

from conftest import eventually

pytestmark = pytest.mark.shared_cluster

DELETES = ("DeleteObject", "DeleteObjects")


def job_output(directory, parts):
    return {f"{directory}/part-{n:04}": b"row %d" % n for n in range(parts)} | {f"{directory}/_SUCCESS": b""}


def fails(cluster, *arguments):
    done = cluster.run(*arguments)
    assert done.returncode == 1, done
    return done.stderr


def wait_until_released(cluster, directory):
    """Creating a name waits for the operation that has reserved its directory."""
    cluster.cli("fs", "mkdir", f"{directory}/probe")
    cluster.cli("fs", "rm", f"{directory}/probe")


def test_a_rename_copies_in_parallel_and_publishes_the_marker_last(bucket, proxy, cluster):
    bucket.put_many(job_output("tmp", 200))
    with proxy.hold("CopyObject", "out/part-0199") as last:
        with proxy.hold("CopyObject") as first:
            move = cluster.spawn("fs", "mv", "/data/tmp", "/data/out")
            first.wait(32)
        last.wait()
        eventually(lambda: len(bucket.keys("out/part")) == 199, 60, "the other copies")
        assert move.poll() is None
        assert bucket.keys("out/_") == []
    assert move.wait(60) == 0
    # The listings of an unknown store may lag, so each copy is looked up before its source is deleted.
    checks = proxy.requests("HeadObject", "out/?*", lambda request: request.status == 200)
    assert len(checks) == 201
    assert len(proxy.requests()) - len(checks) <= 2.2 * 201
    assert bucket.contents() == job_output("out", 200)


@pytest.mark.own_cluster
def test_a_delete_is_done_when_it_returns_and_spares_later_objects(bucket, proxy, cluster, fs):
    bucket.put_many(job_output("t", 1200))
    fs.delete("/data/t", recursive=True)
    assert bucket.keys() == []
    assert len(proxy.requests(DELETES)) <= 6
    bucket.put("t/result", b"new")
    cluster.restart()
    wait_until_released(cluster, "/data/t")
    assert bucket.contents() == {"t/result": b"new"}


@pytest.mark.own_cluster
def test_a_resumed_delete_spares_objects_written_during_the_outage(bucket, proxy, cluster):
    bucket.put_many(job_output("t", 5))
    held = proxy.hold(DELETES, "t/part-*")
    remove = cluster.spawn("fs", "rm", "-R", "/data/t")
    held.wait()
    remove.kill()
    cluster.kill()
    held.discard()
    newer = {"t/new": b"new", "t/part-0001": b"other", "t/part-0002": b"row 2"}
    written = bucket.head("t/part-0002")["LastModified"]

    def rerun_in_a_later_second():
        bucket.put_many(newer)
        return bucket.head("t/part-0002")["LastModified"] > written

    eventually(rerun_in_a_later_second, 10, "a later modification time")
    cluster.start()
    wait_until_released(cluster, "/data/t")
    assert bucket.contents() == newer
    assert "t/part-0002" in cluster.run("fsadmin", "doctor").stdout


@pytest.mark.own_cluster
def test_a_rename_rides_over_a_restart_without_starting_over(bucket, proxy, cluster):
    bucket.put_many(job_output("d", 40))
    held = proxy.hold("CopyObject", "e/part-0039")
    move = cluster.spawn("fs", "mv", "/data/d", "/data/e")
    held.wait()
    eventually(lambda: len(bucket.keys("e/")) == 39, 60, "the other copies")
    cluster.kill()
    held.discard()
    bucket.put("d/new", b"new")
    proxy.clear()
    cluster.start()
    assert move.wait(60) == 0, move.stderr.read()
    assert [request.key for request in proxy.requests("CopyObject")] == ["e/part-0039", "e/_SUCCESS"]
    assert bucket.contents() == job_output("e", 40) | {"d/new": b"new"}


@pytest.mark.own_cluster
def test_a_resumed_rename_never_replaces_a_newer_target(bucket, proxy, cluster):
    bucket.put_many(job_output("d", 3))
    held = proxy.hold("CopyObject")
    move = cluster.spawn("fs", "mv", "/data/d", "/data/e")
    held.wait(3)
    cluster.kill()
    held.discard()
    bucket.put("e/part-0001", b"newer")
    cluster.start()
    assert move.wait(60) == 1
    assert "e/part-0001 already exists" in move.stderr.read()
    assert bucket.contents() == job_output("d", 3) | {"e/part-0001": b"newer"}


def test_an_interrupted_rename_is_rolled_back(bucket, proxy, cluster):
    bucket.put_many(job_output("d", 3))
    with proxy.hold("CopyObject") as held:
        move = cluster.spawn("fs", "mv", "/data/d", "/data/e")
        held.wait(3)
        move.kill()
        move.wait()
        assert "/data/e" not in cluster.cli("fs", "ls", "/data")
        assert "/data/d" in cluster.cli("fs", "stat", "/data/d")
    wait_until_released(cluster, "/data/d")
    assert bucket.contents() == job_output("d", 3)


def test_one_refused_object_fails_the_rename_and_leaves_the_source_whole(bucket, proxy, cluster):
    bucket.put_many(job_output("d", 5))
    with proxy.refuse("CopyObject", "e/part-0002"):
        assert "AccessDenied" in fails(cluster, "fs", "mv", "/data/d", "/data/e")
    assert bucket.contents() == job_output("d", 5)
    assert "/data/e" not in cluster.cli("fs", "ls", "/data")
    cluster.cli("fs", "mv", "/data/d", "/data/e")
    assert bucket.contents() == job_output("e", 5)


@pytest.mark.own_cluster
def test_refused_deletes_are_errors_and_the_objects_stay_visible(bucket, proxy, cluster):
    bucket.put_many(job_output("d", 2))
    with proxy.refuse(DELETES):
        assert "AccessDenied" in fails(cluster, "fs", "rm", "-R", "/data/d")
        assert "AccessDenied" in fails(cluster, "fs", "rm", "/data/d/part-0000")
        assert "part-0000" in cluster.cli("fs", "ls", "/data/d")
        error = fails(cluster, "fs", "mv", "/data/d", "/data/e")
    assert all(text in error for text in ["took effect", '"d/"', "AccessDenied"]), error
    assert bucket.contents() == job_output("d", 2) | job_output("e", 2)
    assert f"{bucket.name}/d/" in cluster.run("fsadmin", "doctor").stdout
    cluster.cli("fs", "rm", "-R", "/data/d")
    cluster.cli("fsadmin", "doctor", "leftovers")


@pytest.mark.moto
def test_keys_that_are_not_paths_are_moved_and_deleted(bucket, cluster):
    suffixes = ["/", "/a", "/a/b", "/s_$folder$", "/x//y", "_$folder$"]
    bucket.put_many({f"d{suffix}": b"" for suffix in suffixes} | {"dd": b""})
    cluster.cli("fs", "mv", "/data/d", "/data/e")
    assert bucket.keys() == ["dd"] + [f"e{suffix}" for suffix in suffixes]
    cluster.cli("fs", "ls", "-R", "/data/e")
    cluster.cli("fs", "rm", "-R", "/data/e")
    assert bucket.keys() == ["dd"]


def test_an_overwritten_object_is_removed_and_renamed_in_its_current_version(bucket, cluster):
    for key in "ab":
        bucket.put(key, b"old")
        cluster.cli("fs", "cat", f"/data/{key}")
        bucket.put(key, b"newer")
    cluster.cli("fs", "rm", "/data/a")
    cluster.cli("fs", "mv", "/data/b", "/data/c")
    assert bucket.contents() == {"c": b"newer"}
    assert cluster.cli("fs", "cat", "/data/c") == "newer"


@pytest.mark.parametrize("flags", [["-R"], ["-R", "-Dgoosefs.user.file.delete.unchecked=false"], []])
def test_objects_added_after_a_listing_are_deleted_only_when_unchecked(bucket, cluster, flags):
    bucket.put("d/")
    cluster.cli("fs", "ls", "/data/d")
    bucket.put("d/unknown", b"data")
    assert ("d/unknown" if flags else "not empty") in fails(cluster, "fs", "rm", *flags, "/data/d")
    assert "unknown" in cluster.cli("fs", "ls", "/data/d")
    bucket.put("d/another", b"data")
    cluster.cli("fs", "rm", "-R", "-U", "/data/d")
    assert bucket.keys() == []


def test_a_delete_during_an_upload_succeeds_and_leaves_nothing(bucket, proxy, fs):
    with ThreadPoolExecutor() as pool, proxy.hold("PutObject", "f") as held:
        fs.write_file("/data/f", b"data")
        held.wait()
        deleted = pool.submit(fs.delete, "/data/f")
        # The second upload starts with the worker's next heartbeat. The delete is waiting by then.
        fs.write_file("/data/later", b"data")
        eventually(lambda: bucket.keys("later"), 30, "the second upload")
        assert not deleted.done()
    deleted.result()
    assert bucket.keys() == ["later"]


def test_a_cancelled_write_spares_another_writers_object(bucket, fs):
    writer = fs.create_file("/data/f", write_type=WriteType.CacheThrough)
    writer.write(b"ours")
    bucket.put("f", b"theirs")
    writer.cancel()
    assert bucket.contents() == {"f": b"theirs"}


def test_no_cancelled_write_reaches_the_store(bucket, fs):
    """The client's cancel sometimes begins with a half-close, which also ends a complete write."""
    for number in range(300):
        writer = fs.create_file(f"/data/{number}", write_type=WriteType.Through)
        writer.write(b"cancelled")
        time.sleep(0.005)
        writer.cancel()
    fs.write_file("/data/closed", b"closed", write_type=WriteType.Through)
    assert bucket.keys() == ["closed"]


def test_the_cli_shows_progress_and_outlasts_its_rpc_timeout(bucket, proxy, cluster):
    bucket.put_many(job_output("d", 3))
    terminal, stderr = pty.openpty()
    command = [cluster.binary, "fs", "mv", "-Dgoosefs.user.network.rpc.timeout=8s", "/data/d", "/data/e"]
    environment = cluster.environment | {"GOOSEFS_MASTER_ADDR": cluster.address, "TERM": "xterm"}
    with proxy.hold("CopyObject", "e/_SUCCESS"):
        move = subprocess.Popen(command, env=environment, stderr=stderr)
        shown = b""
        # The line is drawn twice a second.
        while shown.count(b"/data/d: copying, 3 of 4 objects") < 18:
            assert select.select([terminal], [], [], 30)[0], shown
            shown += os.read(terminal, 4096)
    assert move.wait(60) == 0
    os.close(terminal)
    os.close(stderr)
