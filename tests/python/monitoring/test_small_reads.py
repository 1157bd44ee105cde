"""`report cache` shows the store requests that a larger cache would save for random small reads."""

import json
import random

from conftest import eventually
from s3.gateway import MIB

QUOTA = "goosefs.worker.tieredstore.level0.dirs.quota"
FILES = 8
FILE_BYTES = 3 * MIB
ROW_BYTES = 1000
ROWS = 800


def read_rows(cluster, proxy):
    """Reads random rows, and returns the number of GETs that the store got."""
    files = [cluster.client().open_file(f"/data/table/{number}") for number in range(FILES)]
    rng = random.Random(0)
    proxy.clear()
    for _ in range(ROWS):
        assert len(rng.choice(files).read_at(rng.randrange(FILE_BYTES - ROW_BYTES), ROW_BYTES)) == ROW_BYTES
    return len(proxy.requests("GetObject"))


def test_the_report_shows_the_requests_that_a_larger_cache_would_save(start_cluster, bucket, proxy):
    bucket.put_many({f"table/{number}": bytes(FILE_BYTES) for number in range(FILES)})
    small = start_cluster({QUOTA: "8MB"})
    sent = {"100": read_rows(small, proxy)}
    large = start_cluster({QUOTA: "32MB"})
    sent["400"] = read_rows(large, proxy)

    def report(cluster):
        found = json.loads(cluster.cli("fsadmin", "report", "cache", "--json"))
        return found if found["readBytes"] >= 0.9 * ROWS * ROW_BYTES else None

    estimates = eventually(lambda: report(small))["storeRequestsByCapacityPercent"]
    for percent, count in sent.items():
        assert 0.7 * count <= estimates[percent] <= 1.4 * count, (estimates, sent)
    text = small.cli("fsadmin", "report", "cache")
    assert f"requests instead of {estimates['100']}: raise {QUOTA}" in text
    assert eventually(lambda: report(large))["advice"] is None
