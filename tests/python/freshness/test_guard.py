"""A mount that served an outdated version does not let its programs destroy the current one."""

import errno
import os
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import eventually
from fuse.conftest import fails
from s3.gateway import Upload

pytestmark = pytest.mark.shared_cluster

SCRIPTS = {
    "renamed-over": "sort $1 >t && mv t $1",
    "unlinked": "cp $1 copy && rm $1",
    "rewritten": "sort $1 >t && cat t >$1",
    "truncated": "cp $1 copy && truncate -s 0 $1",
    "overwritten": "sort $1 >t && dd if=t of=$1 conv=notrunc",
}


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(flags=["--freshness", "1h"])


@pytest.fixture
def outdate(cluster, bucket, mount):
    """Caches a file, and replaces it in the bucket."""

    def outdate(name):
        bucket.put(name, b"old\n")
        cluster.cli("fs", "ls", "-f", "/data")
        assert (mount / name).read_bytes() == b"old\n"
        bucket.put(name, b"current\n")

    return outdate


def run(mount, script, *arguments):
    command = ["env", "LC_ALL=C", "sh", "-c", script, "sh", *arguments]
    return subprocess.run(command, cwd=mount.path, input="", capture_output=True, text=True)


def test_a_script_is_refused_until_it_reads_the_current_version(bucket, mount, outdate):
    for name, script in SCRIPTS.items():
        outdate(name)
        assert "Stale file handle" in run(mount, script, name).stderr, name
        assert bucket.get(name) == b"current\n", name
        mount.sh(script, name)


def test_a_file_that_is_renamed_away_stays_guarded(bucket, mount, outdate):
    outdate("f")
    mount.sh("cat f; mv f backup")
    for script in ["echo edited >f", "rm backup"]:
        assert "Stale file handle" in run(mount, script).stderr, script
    mount.sh("mv backup f")
    assert bucket.contents() == {"f": b"current\n"}


def test_a_file_stays_guarded_when_its_ancestors_are_renamed(bucket, mount, outdate):
    bucket.put("a/b/unchanged", b"same")
    outdate("a/b/f")
    mount.sh("cat a/b/f a/b/unchanged; mv a/b a/c; mv a d; rm d/c/unchanged")
    assert "Stale file handle" in run(mount, "rm d/c/f").stderr
    assert bucket.get("d/c/f") == b"current\n"
    mount.sh("cat d/c/f; rm d/c/f")


@pytest.mark.skipif(not shutil.which("vim"), reason="needs vim")
def test_vim_does_not_save_over_the_current_version(bucket, mount, outdate):
    script = 'vim -Nnes -u NONE -i NONE -c "set backupskip= backupcopy=$1" -c s/old/edited/ -c w -c q! $1'
    for backup_copy in ["no", "yes"]:
        outdate(backup_copy)
        done = run(mount, script, backup_copy)
        assert bucket.get(backup_copy) == b"current\n"
        assert done.returncode == 1


def test_the_refusal_ends_by_itself(bucket, mount, outdate):
    outdate("f")
    mount.sh("cat f")
    began = time.monotonic()
    with fails(errno.ESTALE):
        os.truncate(mount / "f", 0)
    eventually(lambda: run(mount, "rm f").returncode == 0, what="the refusal to end")
    assert time.monotonic() - began >= 2
    assert bucket.keys() == []


def test_all_threads_of_the_reader_are_refused(bucket, mount, outdate):
    outdate("f")
    (mount / "t").write_bytes((mount / "f").read_bytes())
    with ThreadPoolExecutor(1) as thread:
        for _ in range(2):
            with fails(errno.ESTALE):
                thread.submit(os.rename, mount / "t", mount / "f").result()
            # This ends the refusal for every other process.
            assert mount.sh("cat f") == "current\n"
        assert thread.submit((mount / "f").read_bytes).result() == b"current\n"
    (mount / "t").rename(mount / "f")
    assert bucket.keys() == ["f"]


def test_a_version_that_was_current_when_it_was_read_causes_no_refusal(bucket, mount):
    bucket.put_many(dict.fromkeys(["replaced", "appended", "synced"], b"old"))
    mount.sh("cat replaced appended synced")
    # The store's times are whole seconds.
    next_second = int(time.time()) + 1
    eventually(lambda: time.time() > next_second)
    bucket.put("replaced", b"later")
    mount.sh("echo more >>appended; echo new >t; touch -d 2001-01-01 t; cp -p t synced; rm replaced appended synced t")
    assert bucket.keys() == []


def test_a_reader_removes_whatever_came_to_the_name_through_goosefs(cluster, bucket, mount, start_mount):
    other = start_mount(cluster)
    successors = {
        "directory": os.mkdir,
        "link": lambda path: path.symlink_to("elsewhere"),
        # The master loads this object only now, so its inode is newer than the one that was read.
        "renamed": lambda path: other.sh("mv unlisted/incoming $1", path.name),
    }
    bucket.put_many(dict.fromkeys(successors, b"model") | {"unlisted/incoming": b"other"})
    cluster.cli("fs", "ls", "-f", "/data")
    refused = []
    for name, create in successors.items():
        path = mount / name
        assert path.read_bytes() == b"model"
        path.rename(mount / "old")
        create(path)
        try:
            (os.rmdir if name == "directory" else os.unlink)(path)
        except OSError as error:
            refused.append((name, error.errno))
    assert (refused, [name for name in successors if os.path.lexists(mount / name)]) == ([], [])


def test_a_reader_removes_a_file_that_the_gateway_has_replaced(bucket, gateway, mount):
    s3 = gateway.client()
    bucket.put_many({"copied": b"model", "parts": b"model", "source": b"other"})
    assert (mount / "copied").read_bytes() == (mount / "parts").read_bytes() == b"model"
    s3.copy_object(Bucket="data", Key="copied", CopySource="data/source")
    upload = Upload(s3, "parts")
    upload.put(1, b"other")
    upload.complete(1)
    (mount / "parts").unlink()
    (mount / "copied").unlink()
    assert bucket.keys() == ["source"]


@pytest.mark.own_cluster
def test_a_read_adds_one_lookup_to_a_delete(bucket, proxy, mount):
    def requests_of(script):
        proxy.clear()
        mount.sh(script)
        return sorted(request.operation for request in proxy.requests())

    bucket.put_many(dict.fromkeys(["read", "unread", "kept"], b"x"))
    mount.sh("ls; cat read")
    assert requests_of("rm read") == sorted([*requests_of("rm unread"), "HeadObject"])


def test_setting_the_time_does_not_lift_the_refusal(cluster, bucket, mount, start_mount, outdate):
    outdate("f")
    assert mount.sh("cat f") == "old\n"
    cluster.cli("fs", "ls", "-f", "/data")
    start_mount(cluster).sh("touch -c -d tomorrow f")
    assert "Stale file handle" in run(mount, "rm f").stderr
    assert bucket.get("f") == b"current\n"


def test_a_forgotten_file_is_guarded_only_if_it_has_changed(cluster, bucket, mount, outdate):
    bucket.put("same", b"old\n")
    outdate("f")
    for name in ["f", "same"]:
        assert mount.sh("cat $1", name) == "old\n"
        cluster.cli("fs", "rm", "--goosefsOnly", f"/data/{name}")
    cluster.cli("fs", "ls", "-f", "/data")
    mount.sh("rm same")
    assert "Stale file handle" in run(mount, "rm f").stderr
    assert bucket.contents() == {"f": b"current\n"}


def test_a_check_that_the_store_refuses_allows_no_overwrite(bucket, proxy, mount, outdate):
    outdate("f")
    assert mount.sh("cat f") == "old\n"
    with proxy.refuse(("HeadObject", "ListObjects")):
        done = run(mount, "echo edited | tee f")
    assert bucket.get("f") == b"current\n"
    assert done.returncode != 0
