"""`goosefs fuse restart` moves a mount between an earlier release and the current one."""

import os

import pytest

from fuse.conftest import APPEND, NO_PERIODIC_COMMITS, REWRITE
from fuse.mount import Mount, why_unavailable
from fuse.process import Process
from upgrade.servers import find_program


@pytest.mark.full
def test_open_files_and_locks_survive_an_upgrade_and_a_rollback_of_the_daemon(start_local, recent_binary):
    if reason := why_unavailable():
        pytest.skip(reason)
    cluster = start_local()
    current = find_program(cluster.binary)
    cluster.binary = recent_binary
    with Mount(cluster, "/", NO_PERIODIC_COMMITS) as mount, Process(mount) as writer, Process(mount) as rival:
        for name in ["appended", "rewritten", "locked"]:
            writer.write_file(name, b"old")
        locked = writer.open("locked", os.O_RDWR)
        writer.lock(locked, "flock")
        files = [writer.create("appended", APPEND, b"1"), writer.create("rewritten", REWRITE, b"1")]
        for binary, data in [(current, b"2"), (recent_binary, b"3")]:
            mount.cli("restart", mount.path, binary=binary)
            assert os.path.samefile(f"/proc/{mount.pid}/exe", binary)
            assert not rival.is_free("locked", "flock")
            # The layout of this request depends on what the first release agreed with the kernel.
            os.setxattr(mount.path / "locked", "user.daemon", data)
            assert os.getxattr(mount.path / "locked", "user.daemon") == data
            for file in files:
                writer.write(file, data)
        for file in files:
            writer.close(file)
        writer.unlock(locked, "flock")
        assert rival.is_free("locked", "flock")
    assert (cluster.store / "appended").read_bytes() == b"old123"
    assert (cluster.store / "rewritten").read_bytes() == b"123"
