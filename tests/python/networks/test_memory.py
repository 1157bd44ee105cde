"""A worker that fetches over many connections stays within its memory budget."""

import pytest

from bench.driver import anonymous_bytes
from bench.split_cluster import SplitCluster
from fuse.conftest import consistently
from networks.data import MIB, content, put_in_parts

BUDGET_MIB = 128
FILE_MIB = 768
# The reader takes this much at full speed, which lets the worker widen its prefetch.
FAST_MIB = 256
SLOW_READ_BYTES = 4096
SLOW_SECONDS = 15


@pytest.mark.full
def test_a_reader_that_slows_down_keeps_the_workers_memory_bounded(cleanup, tmp_path, start_remote, bucket):
    data = content(FILE_MIB * MIB)
    put_in_parts(bucket, "file", data)
    cluster = SplitCluster(tmp_path / "cluster", {"goosefs.worker.process.memory.budget": f"{BUDGET_MIB}MB"})
    cleanup.callback(cluster.close)
    cluster.start().mount("data", f"s3://{bucket.name}/", start_remote("wide").endpoint)
    worker = cluster.workers[0].pid
    usage_mib = [anonymous_bytes([worker]) / MIB]
    reader = cluster.spawn("fs", "cat", "/data/file", text=False)
    position = 0

    def read(size):
        nonlocal position
        received = reader.stdout.read(size)
        usage_mib.append(anonymous_bytes([worker]) / MIB)
        position += size
        return received == data[position - size : position]

    assert all(read(MIB) for _ in range(FAST_MIB))
    consistently(lambda: read(SLOW_READ_BYTES), SLOW_SECONDS)
    print(f"the worker's memory grew from {usage_mib[0]:.0f} MiB to {max(usage_mib):.0f} MiB")
    assert max(usage_mib) - usage_mib[0] <= BUDGET_MIB
