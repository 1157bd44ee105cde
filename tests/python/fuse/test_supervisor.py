"""The supervisor process: its daemon, its signals and its end."""

import errno
import json
import os
import signal
from pathlib import Path

import pytest

from conftest import eventually
from fuse.conftest import MIB, REWRITE, consistently, content, fails


def status(mount):
    rows = map(json.loads, mount.cli("stat", "--json").splitlines())
    [row] = (row for row in rows if row["mountPoint"] == str(mount.path))
    return row


def has_exited(pid):
    try:
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def test_the_supervisor_replaces_its_child(scratch):
    supervisor = scratch.process.pid
    for _ in range(2):
        daemon, row = scratch.pid, status(scratch)
        assert (row["pid"], row["supervisorPid"], row["state"]) == (daemon, supervisor, "running")
        assert f"PPid:\t{supervisor}\n" in Path(f"/proc/{daemon}/status").read_text()
        assert os.getpgid(daemon) == os.getpgid(supervisor)
        scratch.replace_daemon()
    assert scratch.log().count(": mounted") == 1


def test_sighup_is_ignored(scratch):
    daemon = scratch.pid
    for pid in (scratch.process.pid, daemon):
        os.kill(pid, signal.SIGHUP)
    consistently(lambda: scratch.pid == daemon and scratch.process.poll() is None)


def test_a_new_daemon_serves_metrics_from_zero(scratch):
    (scratch / "f").write_bytes(content(MIB))
    assert scratch.metric("written_bytes_total") == MIB
    scratch.replace_daemon()
    (scratch / "g").write_bytes(b"data")
    assert scratch.metric("written_bytes_total") == 4


def test_the_daemon_outlives_its_supervisor_and_then_leaves_a_stale_mount(hosts):
    a, b = hosts
    fd, daemon = a.create("f", REWRITE, b"one"), a.mount.pid
    a.mount.process.kill()
    a.mount.process.wait(30)
    consistently(lambda: a.mount.pid == daemon, 0.5)
    a.write(fd, b" two")
    a.close(fd)
    assert b.read_file("f") == b"one two"
    os.kill(daemon, signal.SIGKILL)
    eventually(lambda: status(a.mount)["state"] == "stale")
    with fails(errno.ENOTCONN):
        a.listdir()


@pytest.mark.parametrize("use", ["file", "cwd"])
def test_sigterm_unmounts_only_when_nothing_is_open(start_scratch, start_process, use):
    mount, other, process = start_scratch(), start_scratch(), start_process()
    daemon, path = mount.pid, str(mount / "f")
    fd = process.create(path, REWRITE, b"one")
    if use == "cwd":
        process.close(fd)
        process.chdir(str(mount.path))
    mount.process.terminate()
    consistently(lambda: os.listdir(mount.path) == ["f"])
    mount.sh("mkdir d; echo late >d/new")
    if use == "cwd":
        process.write_file("f", b" two", "ab")
        process.chdir("/")
    else:
        process.write(fd, b" two")
        process.close(fd)
    assert mount.process.wait(30) == 0
    assert not mount.is_mounted()
    eventually(lambda: has_exited(daemon))
    assert ((other / "f").read_bytes(), (other / "d/new").read_bytes()) == (b"one two", b"late\n")


def test_a_daemon_is_replaced_while_the_supervisor_waits_to_unmount(scratch, start_process):
    process = start_process(scratch)
    scratch.process.terminate()
    consistently(scratch.is_mounted, 0.5)
    scratch.replace_daemon()
    process.write_file("f", b"data")
    process.chdir("/")
    assert scratch.process.wait(30) == 0


def test_a_second_signal_ends_the_supervisor_despite_open_files(scratch, start_process):
    start_process(scratch).create("f", REWRITE)
    scratch.process.terminate()
    consistently(lambda: scratch.process.poll() is None and scratch.is_mounted(), 0.5)
    scratch.process.terminate()
    scratch.process.wait(20)


@pytest.mark.parametrize("how", ["umount", "sigterm"])
def test_an_unmount_ends_both_processes(scratch, how):
    scratch.replace_daemon()
    daemon = scratch.pid
    scratch.cli("umount", scratch.path) if how == "umount" else scratch.process.terminate()
    assert scratch.process.wait(30) == 0
    assert not scratch.is_mounted()
    eventually(lambda: has_exited(daemon))
