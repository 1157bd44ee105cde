"""Uploads of a mount over a link that limits each connection, and to a store that completes them late."""

import subprocess

import pytest

from bench.driver import anonymous_bytes
from launcher import eventually
from networks.data import MIB, PART_BYTES, content

pytestmark = pytest.mark.full

WAIT_SECONDS = 240
BUDGET = "goosefs.worker.process.memory.budget"
# Connections this slow keep the CPU from limiting the rate on a busy machine. Slower ones would count as congested.
CONNECTION_BYTES_PER_S = 1_500_000


@pytest.mark.parametrize(
    "settings, parts_in_memory, parts", [({}, 24, 48), ({BUDGET: "128MB"}, 3, 18)], ids=["default", "explicit-budget"]
)
def test_cp_sends_more_parts_at_once_than_fit_the_memory(
    start_remote, mount_bucket, spawn, bucket, tmp_path, settings, parts_in_memory, parts
):
    data = content(parts * PART_BYTES)
    (tmp_path / "source").write_bytes(data)
    remote = start_remote("wide", connection_bytes_per_s=CONNECTION_BYTES_PER_S)
    mount = mount_bucket(remote, settings)
    usage = [anonymous_bytes(mount.pids)]
    copy = spawn("cp", tmp_path / "source", mount / "file")

    def has_ended():
        usage.append(anonymous_bytes(mount.pids))
        return copy.poll() is not None

    eventually(has_ended, WAIT_SECONDS, "the end of the copy")
    assert copy.returncode == 0
    assert bucket.contents() == {"file": data}
    traffic = remote.traffic()
    print(traffic, f"the memory grew by {(max(usage) - usage[0]) // MIB} MiB")
    assert traffic.max_in_flight >= parts_in_memory + 8
    assert traffic.up_bytes < len(data) + PART_BYTES
    assert max(usage) - usage[0] <= parts_in_memory * PART_BYTES + 96 * MIB


def test_cp_waits_for_a_completion_that_is_silent_for_longer_than_the_request_timeout(
    start_remote, mount_bucket, bucket, proxy, tmp_path
):
    data = content(PART_BYTES + MIB)
    (tmp_path / "source").write_bytes(data)
    remote = start_remote("standard", proxy.server_port)
    mount = mount_bucket(remote, {"goosefs.fuse.request.timeout": "20s"})
    remote.delay(30, method="POST", target="uploadId")
    subprocess.check_call(["cp", tmp_path / "source", mount / "file"], timeout=WAIT_SECONDS)
    assert bucket.contents() == {"file": data}
    assert len(proxy.requests("CreateMultipartUpload")) == 1
