"""A change by path reports its own failure, so the mount loses nothing that it has accepted."""

import errno
import os

import pytest

from conftest import eventually
from fuse.conftest import fails
from fuse.test_restarts import kill_and_reap

pytestmark = pytest.mark.shared_cluster


def lost_writes(mount):
    return int(os.getxattr(mount.path, "system.goosefs.lost_writes").split()[0])


@pytest.mark.parametrize("after", [False, True], ids=["before-the-store", "after-the-store"])
def test_a_truncation_that_outlives_the_daemon_is_no_lost_write(bucket, proxy, mount, start_process, after):
    bucket.put("f", b"old content")
    caller, daemon = start_process(mount), mount.pid
    with proxy.hold("PutObject", "f", after=after) as held:
        caller.start("truncate", "f", 3)
        held.wait()
        kill_and_reap(daemon)
        # The successor begins its own attempt while the first is undecided.
        eventually(lambda: mount.pid != daemon, what="a new daemon")
    caller.result()
    assert (bucket.get("f"), lost_writes(mount)) == (b"old", 0)


def test_a_refused_truncation_fails_only_its_caller(bucket, proxy, mount, start_process):
    bucket.put("f", b"old content")
    writer = start_process(mount)
    fd = writer.open("f", os.O_WRONLY)
    with proxy.refuse("PutObject"), fails(errno.EACCES):
        os.truncate(mount / "f", 3)
    writer.write(fd, b"new")
    writer.close(fd)
    assert (bucket.get("f"), lost_writes(mount)) == (b"new content", 0)
