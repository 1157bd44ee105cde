"""Lost writes in `goosefs doctor` and in the exit status of `goosefs umount`."""

import contextlib
import json
import os
import subprocess

import pytest

from conftest import eventually
from fuse.account import COMMAND_SECONDS, PIDFD_OPEN, Account
from fuse.conftest import REWRITE, consistently, needs_root


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        yield account


@pytest.fixture
def uri(bucket):
    bucket.put("f", b"old content")
    return f"s3://{bucket.name}"


@contextlib.contextmanager
def unmounting_during_an_upload(user, mount, proxy, writer):
    """Yields the command `umount`, which has unmounted, and the store's request, which is held."""
    name = str(mount / "f")
    writer.map_file(name, is_writable=True)
    writer.write_mapping(name, 0, b"new")
    with proxy.hold("PutObject") as upload:
        writer.unmap(name)
        upload.wait()
        command = ["goosefs", "umount", mount.path, "-Dgoosefs.fuse.umount.timeout=1s"]
        with subprocess.Popen(command, env=user.environment, stderr=subprocess.PIPE, text=True) as umount:
            try:
                assert "is unmounted" in umount.stderr.readline()
                yield umount, upload
            finally:
                umount.kill()


@pytest.mark.parametrize(("command", "status"), [("umount", 1), ("fuse umount", 0)])
def test_refused_writes_reach_doctor_and_umount(user, uri, bucket, proxy, command, status):
    mount = user.mount(uri)
    assert json.loads(user.cli("doctor", "mnt", "--json"))["writes"]["lostWrites"] == 0
    with proxy.refuse("PutObject"):
        subprocess.run(["bash", "-c", "echo x >a; echo x >b"], cwd=mount.path, check=True)
        eventually(lambda: os.getxattr(mount.path, "system.goosefs.lost_writes").startswith(b"2 "))
    doctor = user.run("doctor", "mnt")
    assert doctor.returncode == 1
    assert f"lost writes at {mount.path}: 2" in doctor.stdout
    assert json.loads(user.run("doctor", uri, "--json").stdout)["writes"]["lostWrites"] == 2
    assert user.run(*command.split(), "mnt").returncode == status
    assert not os.path.ismount(mount.path)
    assert bucket.keys() == ["f"]


def test_umount_counts_a_write_that_is_lost_after_the_unmount(user, uri, bucket, proxy, start_process):
    mount = user.mount(uri)
    with unmounting_during_an_upload(user, mount, proxy, start_process()) as (umount, upload):
        bucket.put("f", b"from another writer")
        upload.release()
        assert umount.wait(COMMAND_SECONDS) == 1
        assert f"lost writes at {mount.path}: 1" in umount.stderr.read()
    assert bucket.get("f") == b"from another writer"


def test_umount_waits_for_the_last_upload_without_pidfd_open(user, uri, bucket, proxy, start_process):
    mount = user.mount(uri)
    writer, name = start_process(), str(mount / "f")
    writer.map_file(name, is_writable=True)
    writer.write_mapping(name, 0, b"new")
    with proxy.hold("PutObject") as upload:
        writer.unmap(name)
        upload.wait()
        writer.start("run_without", PIDFD_OPEN, ["goosefs", "umount", str(mount.path)], user.environment)
        eventually(lambda: not os.path.ismount(mount.path))
        assert not writer.is_done(1)
    assert writer.result() == 0
    assert mount.has_ended()
    assert bucket.get("f") == b"new content"


@pytest.mark.full
def test_umount_waits_beyond_its_timeout_for_the_last_upload(user, uri, bucket, proxy, start_process):
    mount = user.mount(uri)
    with unmounting_during_an_upload(user, mount, proxy, start_process()) as (umount, upload):
        consistently(lambda: umount.poll() is None, 2)
        upload.release()
        assert umount.wait(COMMAND_SECONDS) == 0
    assert bucket.get("f") == b"new content"


@pytest.mark.full
def test_umount_fails_if_the_mount_dies_during_its_last_upload(user, uri, bucket, proxy, start_process):
    mount = user.mount(uri)
    with unmounting_during_an_upload(user, mount, proxy, start_process()) as (umount, upload):
        mount.kill()
        upload.discard()
        assert umount.wait(COMMAND_SECONDS) == 1
        assert "may be lost" in umount.stderr.read()
    assert bucket.get("f") == b"old content"


@needs_root
def test_a_forced_unmount_counts_the_changes_of_open_files(user, uri, bucket, start_process):
    mount = user.mount(uri)
    start_process().create(str(mount / "f"), REWRITE, b"half")
    assert f"lost writes at {mount.path}: 1" in user.refusal("umount", "--force", "mnt")
    assert bucket.get("f") == b"old content"


@pytest.mark.parametrize("restarts_daemon", [False, True])
def test_umount_reports_the_unsaved_writes_of_a_mount_that_died(user, uri, bucket, start_process, restarts_daemon):
    mount = user.mount(uri)
    writer = start_process()
    (mount / "saved").write_bytes(b"saved")
    writer.create(str(mount / "temporary"), REWRITE, b"unwanted")
    (mount / "temporary").unlink()
    writer.create(str(mount / "f"), REWRITE, b"half")
    if restarts_daemon:
        user.cli("fuse", "restart", "mnt")
        mount = user.adopt("mnt")
    mount.kill()
    eventually(mount.has_ended)
    assert f"lost writes at {mount.path}: 1, the last to /{bucket.name}/f:" in user.refusal("umount", "mnt")
    assert os.listdir(mount.path) == []
    assert bucket.get("f") == b"old content"


def test_the_next_mount_reports_a_write_that_a_dead_mount_had_lost_and_then_starts_at_zero(user, uri, proxy):
    mount = user.mount(uri)
    with proxy.refuse("PutObject"):
        subprocess.run(["bash", "-c", "echo x >a"], cwd=mount.path, check=True)
        eventually(lambda: os.getxattr(mount.path, "system.goosefs.lost_writes").startswith(b"1 "))
    mount.kill()
    eventually(mount.has_ended)
    mounted = user.run("mount", uri, "mnt")
    mount = user.adopt("mnt")
    assert f"lost writes at {mount.path}: 1," in mounted.stderr

    (mount / "saved").write_bytes(b"saved")
    mount.kill()
    eventually(mount.has_ended)
    user.cli("umount", "mnt")
