"""Loads, warming and prefetch find space in a full cache, and do not evict what they have just fetched."""

import pytest

from full_cache.conftest import MARGIN
from full_cache.data import KIB, shuffled, total_bytes
from full_cache.workloads import CACHED_TARGET, EPOCH_TARGETS, WORKING_SET_SIZE, Training, fetched, hot_set
from launcher import eventually

# The bound for one pass over cold data. Prefetch may waste a tenth.
ONCE = 1.1


def load(cache, files, *flags):
    """Loads the directory `loaded`, and returns the share of it that the store has sent."""
    meter = cache.meter(files)
    cache.cluster.cli("fs", "distributedLoad", *flags, "/data/loaded")
    return meter()


@pytest.mark.full
def test_a_load_replaces_the_data_of_a_training(start_cache, connect):
    cache = start_cache()
    reader = connect(cache)
    Training(cache, reader, 1.2).warm_up()
    files = cache.upload("loaded", 0.8)
    assert load(cache, files) == 1
    assert fetched(cache, reader, files) == 0


@pytest.mark.full
def test_loaded_data_stays_while_a_training_continues(start_cache, connect):
    cache = start_cache()
    training = Training(cache, connect(cache), 2).warm_up()
    reader = connect(cache)
    files = cache.upload("loaded", WORKING_SET_SIZE)
    assert load(cache, files) == 1
    assert [fetched(cache, reader, files, training) for _ in range(2)] == [0, 0]


@pytest.mark.full
@pytest.mark.parametrize("half", [slice(40), slice(40, None)], ids=["first", "last"])
def test_a_load_keeps_the_half_that_was_already_cached(start_cache, connect, half):
    cache = start_cache()
    reader = connect(cache)
    files = cache.upload("loaded", 0.8)
    reader.read(files[half])
    # This makes the cached half the oldest data.
    reader.read(cache.upload("other", 0.55))
    loaded = load(cache, files)
    assert fetched(cache, reader, files) == 0
    assert loaded <= 0.5 + CACHED_TARGET


@pytest.mark.full
def test_a_load_of_twice_the_quota_fetches_each_byte_once_and_leaves_half_cached(start_cache, connect):
    cache = start_cache()
    files = cache.upload("loaded", 2)
    assert load(cache, files, "--ignoreCap") <= 1
    # Cached files are read first, so that the misses cannot displace them.
    reader = connect(cache)
    cached = {entry.path for entry in reader.fs.list_status("/data/loaded") if entry.in_goose_fs_percentage}
    files.sort(key=lambda file: f"/data/{file.key}" not in cached)
    assert fetched(cache, reader, files) <= EPOCH_TARGETS[2] + MARGIN


def test_warming_replaces_data_that_was_read_once(start_cache, connect):
    cache = start_cache(file_bytes=16 * KIB, files_per_worker=220)
    reader = connect(cache)
    files = shuffled(cache.upload("samples", 0.7))
    # Warming starts after 128 misses.
    reader.read(files[:140])
    unread = files[140:]
    eventually(lambda: cache.store_bytes(unread) >= total_bytes(unread), what="the warming of the unread files")
    assert fetched(cache, reader, unread) == 0
    assert cache.store_bytes(files) <= ONCE * total_bytes(files)


@pytest.mark.full
def test_warming_of_three_times_the_quota_wastes_little_and_spares_the_hot_set(start_cache, connect):
    cache = start_cache(file_bytes=16 * KIB, files_per_worker=300)
    reader = connect(cache)
    hot = hot_set(cache, reader, 0.2)
    assert fetched(cache, reader, shuffled(cache.upload("samples", 3))) <= ONCE
    assert fetched(cache, reader, hot) <= CACHED_TARGET


@pytest.mark.full
@pytest.mark.parametrize("earlier_work", ["scan", "training"])
def test_a_mount_prefetches_the_next_files_and_fetches_them_once(start_cache, connect, earlier_work):
    cache = start_cache()
    if earlier_work == "training":
        Training(cache, connect(cache), 1.2).warm_up()
    files = cache.upload("archive", 1.2)
    reader = connect(cache, "mount")
    reader.read(files[:40])
    if earlier_work == "scan":
        # A prefetch need not displace the reused data of a training.
        eventually(lambda: cache.store_bytes(files[40:]), what="a prefetch")
    reader.read(files[40:])
    assert cache.store_bytes(files) <= ONCE * total_bytes(files)
