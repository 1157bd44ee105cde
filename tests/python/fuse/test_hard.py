"""With the option `hard`, an outage pauses programs, and they can still be ended."""

import errno
import os
import signal
import subprocess

import pytest

from conftest import eventually
from fuse.conftest import MIB, REWRITE, consistently, content, fails

pytestmark = pytest.mark.not_about_open

HARD = "hard,goosefs.fuse.request.timeout=2s"
DATA = content(2 * MIB)


def outlast_the_timeout(*processes):
    """Checks that the calls stay blocked, also after the kernel would have repeated them."""
    consistently(lambda: not any(process.is_done() for process in processes), 6)


def test_calls_continue_after_a_restart_of_the_cluster(cluster, bucket, start_mount, start_process):
    for name in ["open", "closed", "listed/f", "emptied/f"]:
        bucket.put(name, DATA)
    mount = start_mount(cluster, options=HARD)
    processes = reader, opener, lister, writer, remover = [start_process(mount) for _ in range(5)]
    reading = reader.open("open", os.O_RDONLY)
    writing = writer.create("new", REWRITE, b"checkpoint")
    cluster.kill()
    reader.start("read_all", reading)
    opener.start("read_file", "closed")
    lister.start("listdir", "listed")
    writer.start("close", writing)
    remover.start("unlink", "emptied/f")
    outlast_the_timeout(*processes)
    cluster.start()
    assert [process.result() for process in processes] == [DATA, DATA, ["f"], None, None]
    assert bucket.get("new") == b"checkpoint"
    assert "emptied/f" not in bucket.contents()
    with fails(errno.ENOENT):
        opener.read_file("missing")


@pytest.mark.full
def test_a_cold_read_continues_after_an_outage_of_the_store(cluster, bucket, proxy, start_mount, start_process):
    bucket.put("f", DATA)
    reader = start_process(start_mount(cluster, options=HARD))
    with proxy.refuse(status=503, code="ServiceUnavailable"):
        reader.start("read_file", "f")
        outlast_the_timeout(reader)
    assert reader.result() == DATA


def test_waiting_readers_can_be_killed_and_the_mount_then_ends(cluster, bucket, start_mount, start_process):
    for name in ["buffered", "direct", "mapped", "known", "interrupted"]:
        bucket.put(name, DATA)
    mount = start_mount(cluster, options=f"{HARD},entry_timeout=600")
    killed = buffered, direct, mapped, opener, finder = [start_process(mount) for _ in range(5)]
    interrupted = start_process(mount)
    os.listdir(mount.path)
    buffered_file = buffered.open("buffered", os.O_RDONLY)
    direct_file = direct.open("direct", os.O_RDONLY | os.O_DIRECT)
    mapped.map_file("mapped")
    interrupted.handle(signal.SIGINT)
    cluster.kill()
    buffered.start("read", buffered_file, MIB)
    direct.start("read", direct_file, MIB)
    mapped.start("read_mapping", "mapped")
    opener.start("read_file", "known")
    finder.start("read_file", "unknown")
    interrupted.start("libc", "open", b"interrupted", os.O_RDONLY)
    outlast_the_timeout(*killed, interrupted)

    interrupted.popen.send_signal(signal.SIGINT)
    with fails(errno.EINTR):
        interrupted.result()
    for process in [*killed, interrupted]:
        process.popen.kill()
        assert process.popen.wait(60) == -signal.SIGKILL
    eventually(lambda: subprocess.run(["fusermount3", "-uq", mount.path]).returncode == 0, what="the unmount")
    assert mount.process.wait(60) == 0
