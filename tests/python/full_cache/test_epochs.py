"""Repeated passes over more data than the cache holds fetch little more than the part that does not fit."""

import types

import pytest

from full_cache.conftest import MARGIN, full
from full_cache.data import MIB, UNPACKED, shuffled, total_bytes
from full_cache.workloads import CACHED_TARGET, EPOCH_TARGETS, WARM_UP_EPOCHS, Scan, Training, fetched, hot_set

LAYOUTS = {
    "packed": {},
    "unpacked": {"file_bytes": UNPACKED},
    "three-workers": {"workers": 3},
    "two-tiers": {"file_bytes": UNPACKED, "lower_tier": 0.7},
    # A hundred blocks of the default size would be too much for a test.
    "five-blocks": {"file_bytes": 5 * MIB, "files_per_worker": 20, "block_bytes": MIB},
}


def assert_near_ideal(share, size):
    # A lower share would mean that another cache, such as the kernel's, has served the reads.
    assert 1 - 1 / size - MARGIN <= share <= EPOCH_TARGETS[size] + MARGIN


@pytest.mark.parametrize(
    "path, layout, size, order",
    [
        ("official", "packed", 1.2, "in-order"),
        full("official", "three-workers", 1.2, "in-order"),
        full("official", "two-tiers", 1.2, "in-order"),
        full("mount", "packed", 1.2, "in-order"),
        full("gateway", "five-blocks", 1.2, "in-order"),
        full("jar", "unpacked", 1.2, "shuffled"),
    ],
)
def test_epochs_from_the_fourth_on_are_near_the_ideal(start_cache, connect, path, layout, size, order):
    cache = start_cache(**LAYOUTS[layout])
    training = Training(cache, connect(cache, path), size, order).warm_up()
    assert_near_ideal(training.run(2), size)
    for worker in cache.report("cache")["workers"]:
        assert worker["policy"] == "AdaptiveAnnotator"
        assert worker["mode"] in ("guarded", "selective")
        assert worker["modeReason"]


@pytest.mark.full
def test_epochs_stay_near_the_ideal_after_a_restart(start_cache, connect):
    cache = start_cache()
    training = Training(cache, connect(cache), 1.2, "in-order").warm_up()
    cache.restart_worker()
    training.reader = connect(cache)
    assert_near_ideal(training.run(2), 1.2)


@pytest.mark.full
@pytest.mark.parametrize("lag", [0, 2])
def test_two_ranks_in_step_fetch_as_much_as_one(start_cache, connect, lag):
    cache = start_cache()
    files = cache.upload("training", 1.2)
    leader = connect(cache)
    follower = connect(cache)
    reads = [file for epoch in range(WARM_UP_EPOCHS + 2) for file in shuffled(files, epoch)]
    steps = iter([[]] * lag + [[file] for file in reads])
    following = types.SimpleNamespace(advance=lambda: follower.read(next(steps)))
    warm_up_count = WARM_UP_EPOCHS * len(files)
    fetched(cache, leader, reads[:warm_up_count], following)
    assert_near_ideal(fetched(cache, leader, reads[warm_up_count:], following), 1.2)


@pytest.mark.full
def test_queries_a_training_and_a_scan_share_the_cache(start_cache, connect):
    cache = start_cache()
    queries = connect(cache, "gateway")
    hot = hot_set(cache, queries, 0.4)
    training = Training(cache, connect(cache, "mount"), 1.2)
    scan = Scan(cache, connect(cache), 1.2 * (WARM_UP_EPOCHS + 1))
    reads_per_epoch = hot * 3
    fetched(cache, queries, reads_per_epoch * WARM_UP_EPOCHS, training, scan)
    trained = cache.meter(training.files)
    assert fetched(cache, queries, reads_per_epoch, training, scan) <= CACHED_TARGET
    # The training has twice as much data as the hot set leaves space for.
    assert_near_ideal(trained(), 2)
    assert cache.store_bytes(scan.files) <= 1.1 * total_bytes(scan.files)


@pytest.mark.full
def test_epochs_in_a_capped_namespace_use_its_share_and_no_more(start_empty_cache, connect):
    cache = start_empty_cache(files_per_worker=200)
    other = cache.cluster.directory / "other"
    other.mkdir()
    cache.cluster.cli("ns", "create", "other", other)
    fs = cache.cluster.client()
    for file in cache.name_files(".", 1.1):
        (other / file.key).write_bytes(file.content())
    for path in other.iterdir():
        assert fs.read_file(f"/other/{path.name}") == path.read_bytes()
    cache.cluster.cli("ns", "setCacheShare", "--min", 0, "--max", 50, "data")
    training = Training(cache, connect(cache), 0.6, "in-order").warm_up()
    assert_near_ideal(training.run(2), 1.2)
