"""Readers that follow a log on a mount that also appends to it."""

import os
import subprocess

import pytest

from conftest import eventually
from fuse.conftest import APPEND, NO_PERIODIC_COMMITS
from fuse.process import together

pytestmark = pytest.mark.shared_cluster

LONG_INTERVAL = "goosefs.fuse.commit.interval=1h"


@pytest.mark.parametrize("options", ["", "direct_io"])
def test_tail_beside_another_hosts_appends_prints_each_line_once(start_scratch, start_process, tmp_path, options):
    a, b = (start_process(start_scratch(f"{LONG_INTERVAL},{options}")) for _ in range(2))
    local = a.create("log", APPEND)
    remote = b.create("log", APPEND)
    output = tmp_path / "output"
    with open(output, "wb") as stdout:
        tail = subprocess.Popen(["tail", "-f", "-c", "+1", "-s", "0.01", a.mount.path_to_open("log")], stdout=stdout)
    try:
        for n in range(4):
            b.write(remote, b"the other host's line %d\n" % n)
            a.write(local, b"own %d\n" % n)
            eventually(lambda n=n: b"own %d\n" % n in output.read_bytes(), what="the mount's own line")
            b.fsync(remote)
        lines = [[b"%d %d %s\n" % (host, n, b"x" * (n * 97 % 600)) for n in range(60)] for host in range(2)]
        together((a, "append_lines", "log", lines[0], 7), (b, "append_lines", "log", lines[1], 3))
        log = b.read_file("log")
        assert len(set(log.splitlines())) == log.count(b"\n") == 128
        eventually(lambda: output.stat().st_size >= len(log), what="the last line")
        assert output.read_bytes() == log
    finally:
        tail.kill()
        tail.wait(30)


@pytest.mark.not_about_open
def test_a_writer_reads_its_own_appends_without_a_commit(start_scratch, start_process):
    writer = start_process(start_scratch(LONG_INTERVAL))
    writer.create("log", APPEND, b"record")
    assert writer.read_all(writer.open("log", os.O_RDONLY)) == b"record"
    assert (start_scratch() / "log").read_bytes() == b""


@pytest.mark.not_about_open
def test_a_read_commits_nothing_without_a_commit_interval(start_scratch, start_process):
    mount = start_scratch(NO_PERIODIC_COMMITS)
    start_process(mount).create("log", APPEND, b"line\n")
    assert (mount / "log").read_bytes() == b"line\n"
    assert (start_scratch() / "log").read_bytes() == b""


@pytest.mark.not_about_open
def test_appends_stay_readable_while_the_store_refuses_them(cluster, bucket, proxy, start_mount, start_process):
    mount = start_mount(cluster, options=LONG_INTERVAL)
    writer = start_process(mount)
    fd = writer.create("log", APPEND, b"line\n")
    with proxy.refuse("PutObject"):
        assert start_process(mount).read_file("log") == b"line\n"
    writer.close(fd)
    assert bucket.get("log") == b"line\n"
    assert mount.metric("lost_writes_total") == 0
