"""A person interrupts a change on a store's mount, and then tidies up or writes. The bucket must lose nothing."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys

import pytest

from conftest import eventually
from fuse.account import Account

NAMES = [f"part-{number:03}" for number in range(70)]
CHANGES = ("PutObject", "CopyObject", "DeleteObject", "DeleteObjects", "AbortMultipartUpload")
# A background job inherits an ignored SIGINT.
MV = ["env", "--default-signal=INT", "mv"]
DELETES = ("DeleteObject", "DeleteObjects")


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        yield account


@pytest.fixture
def uri(bucket):
    for name in NAMES:
        bucket.put(f"src/{name}", name.encode())
    return f"s3://{bucket.name}"


def names(bucket, directory):
    return [key.removeprefix(directory) for key in bucket.keys(directory)]


def remove_target(bucket):
    for key in bucket.keys("dst/"):
        bucket.delete(key)


def start_mv(mount):
    return subprocess.Popen([*MV, mount / "src", mount / "dst"], stderr=subprocess.DEVNULL)


def crash_in_rename(mount, rule, bucket, copied):
    """Kills the mount while `rule` holds a request, once the bucket has the copies of `copied`."""
    with start_mv(mount):
        rule.wait()
        eventually(lambda: names(bucket, "dst/") == copied)
        mount.kill()
    eventually(mount.has_ended)
    rule.discard()


def start_writing(mount, key, redirection=">"):
    """Returns a shell that writes `key`. It either waits for an interrupted call by now, or has already finished."""
    writer = subprocess.Popen(["sh", "-c", f"echo new {redirection} {key}"], cwd=mount.path)
    with contextlib.suppress(subprocess.TimeoutExpired):
        writer.wait(1)
    return writer


def test_ctrl_c_stops_a_rename_and_removes_its_copies(user, uri, bucket, proxy):
    mount = user.mount(uri)
    with proxy.hold("CopyObject", f"dst/{NAMES[-1]}") as last_copy, start_mv(mount) as mv:
        last_copy.wait()
        eventually(lambda: names(bucket, "dst/") == NAMES[:-1])
        mv.send_signal(signal.SIGINT)
        assert mv.wait() == -signal.SIGINT
    eventually(lambda: proxy.requests(DELETES, "dst/*") and names(bucket, "dst/") == [])
    assert not proxy.requests(DELETES, "src/*")
    assert sorted(os.listdir(mount / "src")) == NAMES
    os.rename(mount / "src", mount / "dst")
    assert (names(bucket, "src/"), names(bucket, "dst/")) == ([], NAMES)


def test_ctrl_c_keeps_the_source_of_a_file_that_replaces_another(user, uri, bucket, proxy):
    mount = user.mount(uri)
    new, old = (mount / "src" / name for name in NAMES[:2])
    with proxy.hold("CopyObject") as copy, subprocess.Popen([*MV, new, old]) as mv:
        copy.wait()
        mv.send_signal(signal.SIGINT)
        assert mv.wait() == -signal.SIGINT
        remove = subprocess.Popen(["rm", old])
    assert remove.wait() == 0
    assert names(bucket, "src/") == [NAMES[0], *NAMES[2:]]
    eventually(lambda: new.exists() and new.read_text() == NAMES[0])


def test_a_handled_signal_does_not_stop_a_rename(user, uri, bucket, proxy):
    mount = user.mount(uri)
    program = "import os, signal, sys; signal.signal(signal.SIGINT, lambda *_: None); os.rename(*sys.argv[1:])"
    with proxy.hold("CopyObject") as copies:
        process = subprocess.Popen(["python3", "-c", program, mount / "src", mount / "dst"])
        copies.wait()
        process.send_signal(signal.SIGINT)
        assert os.statvfs(mount.path).f_bsize
    assert process.wait() == 0
    assert (names(bucket, "src/"), names(bucket, "dst/")) == ([], NAMES)


def test_removing_the_target_after_a_crash_keeps_the_sources(user, uri, bucket, proxy):
    crash_in_rename(user.mount(uri), proxy.hold(DELETES), bucket, NAMES)
    remove_target(bucket)

    mount = user.mount(uri)
    assert 'did not finish the rename of "src" to "dst"' in mount.output
    eventually(lambda: "deleted or replaced copies" in user.run("doctor", "mnt").stdout)
    assert names(bucket, "src/") == NAMES
    assert [(mount / "src" / name).read_text() for name in sorted(os.listdir(mount / "src"))] == NAMES

    [prefix] = re.findall(r"begin a command with: goosefs (.*)", user.run("doctor", "mnt").stdout)
    user.cli(*shlex.split(prefix), "fs", "rm", "-R", f"file://{mount.path}/src")
    assert names(bucket, "src/") == [] and "Nothing is wrong" in user.cli("doctor", "mnt")


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_read_only_mount_shows_both_names_and_leaves_the_rename(user, uri, bucket, proxy, is_committed):
    mount = user.mount(uri)
    (mount / "link").symlink_to("src")
    os.chmod(mount / "src", 0o700)
    rule = proxy.hold(DELETES) if is_committed else proxy.hold("CopyObject", f"dst/{NAMES[-1]}")
    copied = NAMES if is_committed else NAMES[:-1]
    crash_in_rename(mount, rule, bucket, copied)
    eventually(lambda: proxy.in_flight == 0)
    proxy.clear()

    mount = user.mount(uri, "--read-only")
    assert 'did not finish the rename of "src" to "dst"' in mount.output
    assert sorted(os.listdir(mount / "src")) == NAMES
    assert sorted(os.listdir(mount / "dst")) == copied
    assert (mount / "src" / NAMES[0]).read_text() == (mount / "dst" / NAMES[0]).read_text() == NAMES[0]
    assert os.readlink(mount / "link") == "src"
    assert (mount / "src").stat().st_mode & 0o777 == 0o700
    user.cli("umount", "mnt")
    assert not proxy.requests(CHANGES)
    assert not mount.directory("state").exists()
    assert not mount.directory("cache").exists()

    mount = user.mount(uri)
    if not is_committed:
        # The read-only mount has shown a whole source, so the target may go.
        assert 'stops it and keeps "src"' in mount.output
        assert (mount / "dst").exists() == bool(names(bucket, "dst/"))
        subprocess.run(["rm", "-rf", mount / "dst"], check=True)
        assert names(bucket, "dst/") == []
        assert names(bucket, "src/") == sorted(os.listdir(mount / "src")) == NAMES
        return
    assert 'so keep "dst"' in mount.output
    eventually(lambda: names(bucket, "src/") == [])
    assert names(bucket, "dst/") == sorted(os.listdir(mount / "dst")) == NAMES


@pytest.mark.parametrize("redirection", [">>", ">"])
def test_a_write_after_ctrl_c_in_rm_is_stored(user, uri, bucket, proxy, redirection):
    mount = user.mount(uri)
    key = f"src/{NAMES[0]}"
    assert (mount / key).read_bytes() == NAMES[0].encode()
    with proxy.hold(DELETES) as delete:
        with subprocess.Popen(["env", "--default-signal=INT", "rm", mount / key]) as rm:
            delete.wait()
            rm.send_signal(signal.SIGINT)
        writer = start_writing(mount, key, redirection)
    assert writer.wait() == 0
    user.cli("umount", "mnt")
    assert bucket.contents(key) == {key: b"new\n"}


@pytest.mark.parametrize("held", ["CopyObject", DELETES], ids=["copy", "delete"])
def test_writes_after_ctrl_c_in_a_replacing_mv_are_stored(user, bucket, proxy, held):
    bucket.put_many({"a": b"source", "b": b"target"})
    mount = user.mount(f"s3://{bucket.name}")
    with open(mount / "b", "rb"), proxy.hold(held, times=1) as request:
        with subprocess.Popen([*MV, mount / "a", mount / "b"]) as mv:
            request.wait()
            mv.send_signal(signal.SIGINT)
        writers = [start_writing(mount, key) for key in "ab"]
        request.release()
        assert [writer.wait() for writer in writers] == [0, 0]
    assert bucket.contents() == {"a": b"new\n", "b": b"new\n"}


def test_a_rename_can_be_repeated_at_once_after_ctrl_c(user, bucket, proxy):
    bucket.put_many({"a": b"source", "b": b"target"})
    mount = user.mount(f"s3://{bucket.name}")
    with proxy.hold("CopyObject", times=1) as copy:
        with subprocess.Popen([*MV, mount / "a", mount / "b"]) as mv:
            copy.wait()
            mv.send_signal(signal.SIGINT)
        retry = subprocess.Popen([sys.executable, "-IS", "-c", "import os; os.rename('a', 'b')"], cwd=mount.path)
        with contextlib.suppress(subprocess.TimeoutExpired):
            retry.wait(1)
    assert retry.wait() == 0
    assert bucket.contents() == {"b": b"source"}
    assert (mount / "b").read_bytes() == b"source"


def test_a_write_waits_for_the_delete_of_a_killed_command(user, bucket, proxy):
    bucket.put("f", b"old")
    mount = user.mount(f"s3://{bucket.name}")
    with proxy.hold(DELETES) as delete:
        with subprocess.Popen(["goosefs", "fs", "rm", f"file://{mount.path}/f"], env=user.environment) as rm:
            delete.wait()
            rm.kill()
        writer = start_writing(mount, "f")
    assert writer.wait() == 0
    assert bucket.contents() == {"f": b"new\n"}


def test_the_open_of_a_killed_writer_truncates_nothing(user, bucket, proxy):
    bucket.put("f", b"old")
    mount = user.mount(f"s3://{bucket.name}", "--freshness", "strict")
    # The lookup and the `open` of a descriptor's path do not coincide, so the held request belongs to the `open`.
    descriptor = os.open(mount / "f", os.O_PATH)
    command = ["sh", "-c", f": >/proc/self/fd/{descriptor}"]
    with proxy.hold("HeadObject", "f") as lookup, subprocess.Popen(command, pass_fds=[descriptor]) as writer:
        lookup.wait()
        writer.kill()
    os.close(descriptor)
    user.cli("umount", "mnt")
    assert bucket.contents() == {"f": b"old"}


@pytest.mark.parametrize("gone", [[], NAMES[:5]], ids=["nothing deleted", "some deleted"])
def test_the_next_mount_stops_a_delete_and_forgets_what_is_gone(user, uri, bucket, proxy, gone):
    mount = user.mount(uri, "--freshness", "never")
    assert sorted(os.listdir(mount / "src")) == NAMES
    delete = proxy.hold(DELETES)
    with subprocess.Popen(["goosefs", "fs", "rm", "-R", f"file://{mount.path}/src"], env=user.environment) as rm:
        delete.wait()
        mount.kill()
        rm.kill()
    eventually(mount.has_ended)
    delete.discard()
    for name in gone:
        bucket.delete(f"src/{name}")
    eventually(lambda: proxy.in_flight == 0)
    proxy.clear()

    mount = user.mount(uri, "--freshness", "never")
    assert 'the delete of "src". This mount stops it' in mount.output
    assert sorted(os.listdir(mount / "src")) == names(bucket, "src/") == NAMES[len(gone) :]
    assert not proxy.requests(DELETES)


def test_mv_finishes_a_rename_that_has_failed_after_its_commit(user, bucket, proxy):
    bucket.put("a", b"source")
    mount = user.mount(f"s3://{bucket.name}", "-o", "attr_timeout=600,entry_timeout=600")
    command = ["mv", "-T", mount / "a", mount / "b"]
    with proxy.refuse(DELETES):
        assert subprocess.run(command).returncode == 1
    eventually(lambda: (mount / "a").stat().st_ino != (mount / "b").stat().st_ino)
    subprocess.run(command, check=True)
    assert bucket.contents() == {"b": b"source"}


def test_private_files_that_a_failed_rename_leaves_behind_keep_their_modes(user, bucket, proxy):
    mount = user.mount(f"s3://{bucket.name}")
    script = "umask 22; mkdir -p s/inner; echo 1 >s/public; umask 77; echo 2 >s/secret; echo 3 >s/inner/secret"
    subprocess.run(["sh", "-ec", script], cwd=mount.path, check=True)
    with proxy.refuse(DELETES), pytest.raises(OSError):
        os.rename(mount / "s", mount / "d")
    eventually(lambda: (mount / "s").stat().st_ino != (mount / "d").stat().st_ino)
    for name, mode in [("secret", 0o600), ("inner/secret", 0o600), ("public", 0o644)]:
        os.rename(mount / "s" / name, mount / "d" / name)
        assert (mount / "d" / name).stat().st_mode & 0o777 == mode
    assert "Nothing is wrong" in user.cli("--mount", "mnt", "fsadmin", "doctor", "metadata")
