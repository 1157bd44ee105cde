"""A drain with `--hand-over` keeps the cached ranges of partly read blocks."""

from conftest import eventually
from fleet.conftest import MIB, SECONDS, content


def test_partly_cached_blocks_are_handed_over_without_the_store(start_fleet, bucket, proxy):
    fleet = start_fleet(1)
    data = content(0, 16 * MIB + 100)
    bucket.put_many({"table": data})

    def read_ranges():
        client = fleet.client()
        for offset in (len(data) - 4096, 0, 7 * MIB):
            assert client.read_range("/data/table", offset, 4096) == data[offset : offset + 4096]

    def is_cached():
        proxy.clear()
        read_ranges()
        return not proxy.requests("GetObject")

    eventually(is_cached, SECONDS, "cached ranges")
    # A restart ends the fetches, and reports the block.
    fleet.stop_worker(0)
    fleet.start_workers(0, 1)
    proxy.clear()
    assert 0 < fleet.admin("drain", 0, "--hand-over", "--wait")["progress"]["copiedBytes"] < len(data)
    fleet.stop_worker(0)
    read_ranges()
    assert proxy.requests("GetObject") == []
