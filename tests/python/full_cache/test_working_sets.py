"""Reused data survives one-off work, and new data still gets into the cache."""

import pytest

from full_cache import workloads
from full_cache.conftest import full
from full_cache.data import LARGE, MIB, UNPACKED, File
from full_cache.workloads import CACHED_TARGET, Training, fetched

LAYOUTS = {
    "packed": {"files_per_worker": 50},
    "unpacked": {"file_bytes": UNPACKED, "files_per_worker": 50},
    "large": {"file_bytes": LARGE, "files_per_worker": 15},
    "three-workers": {"workers": 3, "files_per_worker": 50},
    "two-tiers": {"lower_tier": 0.7, "files_per_worker": 50},
}


@pytest.mark.parametrize("path, layout", [("gateway", "packed"), full("mount", "large"), full("official", "two-tiers")])
def test_a_hot_set_survives_a_scan_of_twice_the_quota(start_cache, connect, path, layout):
    cache = start_cache(**LAYOUTS[layout])
    assert workloads.hot_set_after_scan(cache, connect(cache, path)) <= CACHED_TARGET


@pytest.mark.parametrize("path", ["gateway", full("official"), full("mount")])
def test_a_hot_set_survives_a_read_of_a_block_that_is_larger_than_the_cache(start_cache, connect, path):
    cache = start_cache(file_bytes=UNPACKED, files_per_worker=64)
    reader = connect(cache, path)
    hot = workloads.hot_set(cache, reader)
    large = File("large/block", 24 * MIB)
    cache.bucket.put_many({large.key: large.content()})
    for _ in range(2):
        reader.read([large])
        assert fetched(cache, reader, hot) <= CACHED_TARGET


def test_a_range_of_a_block_that_is_larger_than_the_cache_is_cached(start_cache, connect):
    cache = start_cache(file_bytes=UNPACKED, files_per_worker=64)
    reader = connect(cache, "gateway")
    large = File("large/block", 24 * MIB)
    cache.bucket.put_many({large.key: large.content()})
    for _ in range(3):
        reader.read_range(large, 20 * MIB, MIB)
    assert MIB <= cache.store_bytes([large]) <= 2 * MIB


@pytest.mark.full
def test_a_hot_set_stays_on_three_workers_beside_a_scan(start_cache, connect):
    cache = start_cache(**LAYOUTS["three-workers"])
    assert workloads.hot_set_beside_scan(cache, connect(cache, "jar")) <= CACHED_TARGET


@pytest.mark.parametrize("path", ["official", full("mount")])
def test_new_data_and_output_replace_an_earlier_working_set(start_cache, connect, path):
    # A writer reserves 1 MiB, which would be a third of a cache of 50 packed files.
    cache = start_cache(**LAYOUTS["unpacked"])
    reader = connect(cache, path)
    reader.read(cache.upload("earlier", 0.9) * 2)
    assert workloads.second_pass(cache, reader) <= CACHED_TARGET
    assert workloads.read_of_output(cache, reader) <= CACHED_TARGET


@pytest.mark.full
def test_a_restarted_worker_keeps_its_hot_set_and_admits_new_data(start_cache, connect):
    cache = start_cache(**LAYOUTS["unpacked"])
    hot = workloads.hot_set(cache, connect(cache))
    cache.restart_worker()
    reader = connect(cache)
    reader.read(cache.upload("scan", 1.2))
    assert fetched(cache, reader, hot) <= CACHED_TARGET
    assert workloads.second_pass(cache, reader) <= CACHED_TARGET


@pytest.mark.full
def test_a_named_lru_policy_keeps_only_the_latest_data(start_cache, connect):
    cache = start_cache(files_per_worker=50, settings={"goosefs.worker.block.annotator.class": "LRUAnnotator"})
    reader = connect(cache)
    hot = workloads.hot_set(cache, reader)
    training = Training(cache, reader, 1.2, "in-order").warm_up()
    assert training.run(1) >= 0.95
    assert fetched(cache, reader, hot) >= 0.95
    assert fetched(cache, reader, hot) <= CACHED_TARGET
    assert [worker["policy"] for worker in cache.report("cache")["workers"]] == ["LRUAnnotator"]
