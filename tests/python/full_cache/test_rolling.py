"""With a third of a data set cached, rolling warming fetches most files before the loaders ask for them."""

import contextlib

import pytest

from full_cache.conftest import assert_gains, full
from full_cache.data import KIB
from full_cache.loaders import FILE_BYTES, TrainingJob, quota_in_files
from full_cache.orders import ORDERS
from full_cache.readers import MountPoint
from full_cache.slow_store import SlowStore
from fuse.account import Account
from fuse.mount import why_unavailable

# A file of this size has no place in a pack, so clients on the worker's host read it by short circuit.
SHORT_CIRCUIT_BYTES = 132 * KIB
PAGES = {"dropped": False, "kept": True}


@pytest.mark.parametrize(
    "pages, file_bytes, epochs",
    [("kept", FILE_BYTES, 1), full("dropped", FILE_BYTES, 2), full("dropped", SHORT_CIRCUIT_BYTES, 2)],
)
def test_few_reads_wait_on_a_mount_of_a_store(tmp_path, training_bucket, data_set, pages, file_bytes, epochs):
    if reason := why_unavailable():
        pytest.skip(reason)
    files = data_set(file_bytes)
    cache_bytes = quota_in_files(files, 1 / 3) * file_bytes
    with (
        SlowStore(training_bucket.server.port) as store,
        contextlib.closing(Account(tmp_path / "home", store.endpoint)) as account,
    ):
        mount = account.mount(f"s3://{training_bucket.name}", f"--cache-size={cache_bytes}")
        assert_gains(TrainingJob(store, [MountPoint(mount.path, PAGES[pages])], files).measure(epochs))


@pytest.mark.full
@pytest.mark.parametrize("pages", PAGES)
def test_few_reads_wait_on_two_mounts_of_three_workers(start_training_cache, connect, data_set, pages):
    files = data_set()
    cache = start_training_cache(files, workers=3)
    mounts = [connect(cache, "mount", keeps_pages=PAGES[pages]) for _ in range(2)]
    assert_gains(TrainingJob(cache.proxy, mounts, files).measure(2))


@pytest.mark.full
@pytest.mark.parametrize(
    "path, file_bytes, order",
    [
        ("gateway", FILE_BYTES, "shuffled"),
        ("package", SHORT_CIRCUIT_BYTES, "shuffled"),
        ("official", FILE_BYTES, "dropped-batch"),
        ("official", FILE_BYTES, "validation"),
    ],
)
def test_few_reads_of_other_clients_wait(start_training_cache, connect, data_set, path, file_bytes, order):
    files = data_set(file_bytes)
    cache = start_training_cache(files)
    assert_gains(TrainingJob(cache.proxy, [connect(cache, path)], files, ORDERS[order]).measure(2))


@pytest.mark.full
def test_few_reads_wait_in_a_cache_that_starts_full_of_other_data(start_training_cache, connect, data_set):
    files = data_set()
    cache = start_training_cache(files)
    cache.fill()
    assert_gains(TrainingJob(cache.proxy, [connect(cache)], files).measure(2))
