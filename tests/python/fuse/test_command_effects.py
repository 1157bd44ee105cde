"""A command that reaches a mount acts as a call on that mount would, and its messages apply to that mount."""

import contextlib
import errno
import os
import re
import subprocess

import pytest

from fuse.account import COMMAND_SECONDS, Account
from fuse.conftest import fails

# The kernel would keep a name for longer than any test runs.
LONG_TIMEOUTS = "entry_timeout=3600,attr_timeout=3600"
WRITE_TYPE = "goosefs.user.file.writetype.default"


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        yield account


def test_a_copy_reaches_the_bucket_whatever_the_site_file_says(user, bucket):
    (user.home / "site").write_text(f"{WRITE_TYPE}=MUST_CACHE\n")
    (user.home / "note").write_text("kept")
    user.environment["GOOSEFS_CONFIG_FILE"] = str(user.home / "site")
    mount = user.mount(f"s3://{bucket.name}")
    root = f"/{bucket.name}"
    user.cli("fs", "copyFromLocal", "note", f"file://{mount.path}/first")
    user.cli("--mount", "mnt", "fs", "cp", f"{root}/first", f"{root}/second")
    for command in [
        ["fs", "copyFromLocal", "note", f"file://{mount.path}/refused", f"-D{WRITE_TYPE}=ASYNC_THROUGH"],
        ["--mount", "mnt", "fs", "cp", f"{root}/first", f"{root}/refused", f"-D{WRITE_TYPE}=MUST_CACHE"],
        ["--mount", "mnt", "ns", "setPolicy", "--wPolicy", "MUST_CACHE", root],
        ["--mount", "mnt", "ns", "create", "--wPolicy", "5", "other", user.home / "bin"],
    ]:
        assert "always writes through" in user.refusal(*command)
    assert user.cli("fs", "cat", "mnt/first", f"-D{WRITE_TYPE}=MUST_CACHE") == "kept"
    (mount / "third").write_text("kept")
    assert bucket.contents() == dict.fromkeys(["first", "second", "third"], b"kept")


@pytest.mark.parametrize("form", ["file", "option", "pattern", "long"])
def test_a_write_after_a_move_spares_the_moved_file(user, bucket, form):
    # The long path does not fit into the request by which the mount forgets it.
    parent = "/".join(["x" * 100] * 3) if form == "long" else "d"
    bucket.put(f"{parent}/live/f", b"old")
    new = user.home / "new"
    new.mkdir()
    (new / "f").write_bytes(b"new")
    directory = user.mount(f"s3://{bucket.name}", "-o", LONG_TIMEOUTS) / parent
    assert (directory / "live/f").read_bytes() == b"old"
    prefix = f"/{bucket.name}/{parent}" if form == "option" else f"file://{directory}"
    option = ["--mount", "mnt"] if form == "option" else []
    source = "l*e" if form == "pattern" else "live"
    done = user.run(*option, "fs", "mv", f"{prefix}/{source}", f"{prefix}/kept")
    assert (done.returncode, done.stderr) == (0, "")
    subprocess.run(["cp", "-r", f"{new}/.", f"{directory}/live/"], check=True, timeout=COMMAND_SECONDS)
    assert [bucket.get(f"{parent}/{name}/f") for name in ("kept", "live")] == [b"old", b"new"]


def test_a_mount_of_a_cluster_follows_a_move_and_keeps_the_write_type(cluster, bucket, start_mount, tmp_path):
    bucket.put("live/f", b"old")
    mount = start_mount(cluster, "/data", LONG_TIMEOUTS)
    with contextlib.ExitStack() as stack:
        moved = os.open(mount / "live", os.O_RDONLY)
        stack.callback(os.close, moved)
        assert os.stat("f", dir_fd=moved).st_size == 3
        cluster.cli("fs", "mv", f"file://{mount.path}/live", f"file://{mount.path}/kept")
        assert not (mount / "live").exists()
        assert os.stat("f", dir_fd=moved).st_size == 3
    (tmp_path / "note").write_text("cached")
    cluster.cli("fs", "copyFromLocal", tmp_path / "note", f"file://{mount.path}/note", f"-D{WRITE_TYPE}=MUST_CACHE")
    assert (mount / "note").read_text() == "cached"
    assert "note" not in bucket.keys()


@pytest.mark.full
def test_a_command_warns_and_succeeds_while_the_kernel_cannot_forget(user, bucket, proxy):
    bucket.put_many({"renamed": b"1", "f": b"2"})
    mount = user.mount(f"s3://{bucket.name}", "-o", LONG_TIMEOUTS)
    (mount / "f").stat()
    # The kernel locks the directory for the whole rename.
    with proxy.hold("CopyObject") as copy:
        rename = subprocess.Popen(["mv", mount / "renamed", mount / "target"])
        copy.wait()
        done = user.run("--mount", "mnt", "fs", "chmod", "600", f"/{bucket.name}/f")
    assert rename.wait(COMMAND_SECONDS) == 0
    assert done.returncode == 0 and "may use the old names" in done.stderr, done.stderr


def test_a_command_warns_and_succeeds_with_the_daemon_of_release_0_6(user, bucket, sixth_binary):
    bucket.put("f", b"data")
    subprocess.run(
        [sixth_binary, "mount", f"s3://{bucket.name}", "mnt"],
        env=user.environment,
        cwd=user.home,
        check=True,
        timeout=COMMAND_SECONDS,
    )
    mount = user.adopt("mnt")
    done = user.run("fs", "rm", f"file://{mount.path}/f")
    assert done.returncode == 0 and "older release" in done.stderr, done.stderr
    assert bucket.keys() == []


def test_the_doctor_and_umount_give_the_stores_reason_for_a_lost_write(user, bucket, proxy):
    mount = user.mount(f"s3://{bucket.name}")
    reason = "not authorized to perform: kms:GenerateDataKey"
    denial = f"<Error><Code>AccessDenied</Code><Message>User ann is {reason}</Message></Error>".encode()
    with proxy.respond("PutObject", status=403, body=denial), fails(errno.EACCES):
        (mount / "f").write_bytes(b"data")
    assert reason in user.run("doctor", "mnt").stdout
    assert reason in user.refusal("umount", "mnt")


def test_an_advised_command_reaches_the_cluster_of_the_mount(user, bucket):
    bucket.put("d/f", b"data")
    user.mount(f"s3://{bucket.name}", at="my lake")
    output = user.cli("fs", "distributedLoad", "--async", "my lake/d") + user.cli("fs", "startSync", "my lake/d")
    commands = re.findall("`(goosefs .*?)`", output)
    assert len(commands) == 2, output
    for command in commands:
        subprocess.run(["bash", "-ec", command], env=user.environment, cwd="/", check=True, timeout=COMMAND_SECONDS)
