"""Hit ratios, savings and the advisor agree with the bytes that the store has sent."""

import contextlib

import pytest

from full_cache.conftest import full
from full_cache.data import MIB, PACKED, UNPACKED, File, total_bytes
from full_cache.workloads import Training
from launcher import eventually

TOLERANCE = 0.05
COLUMN_BYTES = 1_500_000
# The report and key of each count of bytes that the store did not have to send.
HIT_COUNTS = [("savings", "cachedBytes"), ("savings", "savedBytes"), ("capacity", "foundBytes"), ("cache", "hitBytes")]


def settled_reports(cache, read_bytes):
    """Waits until the reports have counted the reads, and returns their figures for /data."""
    reports = {}

    def have_counted():
        for name in ("savings", "capacity"):
            rows = cache.report(name)["namespaces"]
            reports[name] = next((row for row in rows if row["path"] == "/data"), {"readBytes": 0})
        return all(report["readBytes"] >= 0.99 * read_bytes for report in reports.values())

    eventually(have_counted, what=[f"reports of {read_bytes} bytes read", reports])
    return reports | {"cache": cache.report("cache")}


@contextlib.contextmanager
def checking_reports(cache, read_bytes):
    """Fills the cache, and compares the reports with the store's count after a block that reads `read_bytes`."""
    filler_bytes = total_bytes(cache.fill())
    before = settled_reports(cache, filler_bytes)
    sent_before = cache.store_bytes()
    yield
    after = settled_reports(cache, filler_bytes + read_bytes)
    sent = cache.store_bytes()

    shares = {key: (after[name].get(key, 0) - before[name].get(key, 0)) / read_bytes for name, key in HIT_COUNTS}
    saved = 1 - (sent - sent_before) / read_bytes
    expected = dict.fromkeys(shares, max(saved, 0)) | {"savedBytes": saved}
    assert shares == pytest.approx(expected, abs=TOLERANCE)

    # These ratios cover the filling too.
    advisor = after["cache"]
    ratios = {
        "cacheShare": after["savings"]["cacheShare"],
        "foundBytes": after["capacity"]["foundBytes"] / after["capacity"]["readBytes"],
        "hitBytes": advisor["hitBytes"] / advisor["readBytes"],
        "hits": advisor["hits"] / advisor["reads"],
        "estimate": advisor["hitsByPolicy"]["AdaptiveAnnotator"] / advisor["reads"],
    }
    overall = max(1 - sent / (filler_bytes + read_bytes), 0)
    assert ratios == pytest.approx(dict.fromkeys(ratios, overall), abs=TOLERANCE)
    for key in ("readBytes", "hitBytes", "prefetchedBytes"):
        assert advisor[key] == sum(worker[key] for worker in advisor["workers"])


@pytest.mark.parametrize("file_bytes", [PACKED, full(UNPACKED)])
def test_the_first_read_of_a_prefetched_file_is_no_hit(start_empty_cache, connect, file_bytes):
    cache = start_empty_cache(file_bytes=file_bytes, files_per_worker=50)
    files = cache.upload("archive", 2)
    reader = connect(cache, "mount")
    with checking_reports(cache, total_bytes(files)):
        reader.read(files)
    advisor = cache.report("cache")
    assert advisor["prefetchedBytes"] > 0
    # No policy or capacity helps data that is read once.
    estimates = advisor["hitsByPolicy"] | advisor["hitsByCapacityPercent"]
    assert max(estimates.values()) <= TOLERANCE * advisor["reads"], estimates
    assert "too few" in cache.cluster.cli("fsadmin", "report", "cache").lower()


@pytest.mark.full
def test_only_the_second_read_of_a_loaded_file_is_a_hit(start_empty_cache, connect):
    cache = start_empty_cache(file_bytes=UNPACKED, files_per_worker=40, workers=3)
    files = cache.upload("loaded", 0.5)
    with checking_reports(cache, 2 * total_bytes(files)):
        cache.cluster.cli("fs", "distributedLoad", "/data/loaded")
        connect(cache, "gateway").read(files * 2)


@pytest.mark.full
def test_a_new_column_of_a_partly_cached_file_is_no_hit(start_empty_cache, connect):
    cache = start_empty_cache(file_bytes=MIB, files_per_worker=48)
    files = [File(f"table/{number}", 5 * COLUMN_BYTES) for number in range(8)]
    cache.bucket.put_many({file.key: file.content() for file in files})
    columns = [3, 1, 3, 3]
    reader = connect(cache, "gateway")
    with checking_reports(cache, len(columns) * len(files) * COLUMN_BYTES):
        for column in columns:
            for file in files:
                reader.read_range(file, column * COLUMN_BYTES, COLUMN_BYTES)


@pytest.mark.full
def test_hits_of_small_files_do_not_hide_the_misses_of_large_ones(start_empty_cache, connect):
    cache = start_empty_cache(file_bytes=UNPACKED)
    small = [File(f"small/{number}", PACKED) for number in range(40)]
    large = [File(f"large/{number}", 6 * MIB) for number in range(4)]
    cache.bucket.put_many({file.key: file.content() for file in small + large})
    reads = small * 6 + large
    with checking_reports(cache, total_bytes(reads)):
        connect(cache, "mount").read(reads)


@pytest.mark.full
def test_the_reports_of_epochs_agree_with_the_store(start_empty_cache, connect):
    cache = start_empty_cache()
    training = Training(cache, connect(cache), 1.2, "in-order")
    with checking_reports(cache, 5 * total_bytes(training.files)):
        training.run(5)
    advisor = cache.report("cache")
    assert advisor["hitsByPolicy"]["LRUAnnotator"] <= TOLERANCE * advisor["reads"]
