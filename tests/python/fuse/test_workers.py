"""A mount's writes while workers leave and return."""

import pytest

from conftest import eventually
from fleet.conftest import SECONDS, start_fleet  # noqa: F401
from fuse.conftest import MIB, NO_PERIODIC_COMMITS, REWRITE, content


def test_writes_are_asynchronous_again_right_after_a_restart(start_cluster, bucket, start_mount, start_process):
    cluster = start_cluster(flags=["--wPolicy", "ASYNC_THROUGH"])
    options = f"{NO_PERIODIC_COMMITS},goosefs.user.file.persistence.initial.wait.time=1h"
    writer = start_process(start_mount(cluster, options=options))
    data = content(6 * MIB)
    fd = writer.create("during", REWRITE, data)
    cluster.restart()
    writer.write(fd, b"end")
    writer.close(fd)
    writer.write_file("after", b"small")
    assert "after" not in bucket.keys()
    assert cluster.cli("fs", "cat", "/data/during", text=False) == data + b"end"


@pytest.mark.full
def test_an_open_stream_does_not_hold_up_a_drain(start_fleet, bucket, start_mount, start_process):  # noqa: F811
    fleet = start_fleet(1)
    options = f"{NO_PERIODIC_COMMITS},goosefs.user.block.size.bytes.default=1MB"
    writer = start_process(start_mount(fleet, options=options))
    data = content(6 * MIB)
    fd = writer.create("file", REWRITE, data)
    eventually(lambda: fleet.blocks(0), SECONDS, "the stream to reach the worker")
    fleet.start_workers(1)
    assert fleet.admin("drain", 0, "--wait")["state"] == "DRAINED"
    fleet.stop_worker(0)
    writer.write(fd, b"end")
    writer.close(fd)
    assert bucket.contents() == {"file": data + b"end"}
