"""Short-circuit reads of a partly cached object whose ranges are checked against the checksum of all of it."""

import pytest

from clouds.test_ranges import CONTENT, damage_next_read
from clouds.vendors import Cos
from conftest import eventually
from fuse.test_dense_reads import worker_metric


@pytest.fixture
def store():
    with Cos() as store:
        store.put("key", CONTENT)
        yield store


def test_a_second_reader_leases_no_pieces_that_the_checksum_may_still_reject(cluster, store):
    def count_leases(command, key):
        before = worker_metric(cluster, "lent_blocks")
        cluster.cli("fs", command, "-c", 1 << 20, f"/data/{key}", text=False)
        eventually(lambda: worker_metric(cluster, "active_reads") + worker_metric(cluster, "active_fetches") == 0)
        return worker_metric(cluster, "lent_blocks") - before

    store.put("table", CONTENT)
    cluster.cli(*store.create_arguments("data"))
    cluster.cli("fs", "ls", "/data")
    damage_next_read(store, 500_000)
    assert [count_leases("head", "key") for _ in range(2)] == [0, 0]
    done = cluster.run("fs", "cat", "/data/key", text=False)
    assert done.returncode and b"corrupted in transit" in done.stderr
    assert cluster.cli("fs", "cat", "/data/key", text=False) == CONTENT
    # A check cannot complete without the footer, which was cached before it began.
    count_leases("tail", "table")
    count_leases("head", "table")
    assert count_leases("head", "table") > 0
