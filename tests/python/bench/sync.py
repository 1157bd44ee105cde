"""Measures how soon an outside change becomes visible through active sync, and the cost of an unchanged tree.

Objects are created, overwritten and deleted directly in MinIO, and each change is timed until a listing shows it. The
master uses the standard remote store, but MinIO's notifications are not delayed.
"""

import statistics
import time
from collections.abc import Iterator

from bench import harness
from bench.harness import Figure, Run
from conftest import eventually
from freshness.support import INTERVAL, NO_USAGE_ENTRIES, WEBHOOK_ONLY, metric, notifying_bucket, start_sync, sync_point
from stores.cluster import Cluster
from stores.s3 import Bucket

OBJECTS = 10_000
INTERVAL_SECONDS = 5
PROBE_SECONDS = 0.005
TIMEOUT_SECONDS = 60


def webhook(run: Run) -> Iterator[Figure]:
    cluster = run.start(Cluster(run.directory / "cluster", WEBHOOK_ONLY))
    bucket = run.cleanup.enter_context(notifying_bucket(cluster, run.directory))
    remote = run.remote_store(bucket.server.port)
    cluster.mount("data", f"s3://{bucket.name}/", remote.endpoint)
    start_sync(cluster, "/data")
    delays = list(visibility_delays(cluster, bucket, run.scaled(20) * run.rounds))
    yield Figure("change visible by webhook", summary(delays), "within 1 s", max(delays) <= 1)


def polling(run: Run) -> Iterator[Figure]:
    objects = run.scaled(OBJECTS)
    run.bucket.put_many({f"day={number % 100}/part-{number}": b"x" for number in range(objects)})
    cluster = run.cluster({INTERVAL: f"{INTERVAL_SECONDS}s"} | NO_USAGE_ENTRIES)
    start_sync(cluster, "/data")

    await_next_poll(cluster)
    run.remote.take_traffic()
    index = metric(cluster, "LastAppliedCommitJournalIndex")
    listing_seconds = await_next_poll(cluster)
    requests, pages = run.remote.take_traffic().total_requests, objects // 1000 + 1
    entries = int(metric(cluster, "LastAppliedCommitJournalIndex") - index)
    yield Figure(
        f"poll of {objects:,} unchanged objects",
        f"{requests} requests, {entries} journal entries, {listing_seconds:.2f} s",
        "listing pages only",
        requests <= pages and entries == 0,
    )

    # Each change follows the poll that found the previous one, so it waits for a whole interval.
    delays, limit = list(visibility_delays(cluster, run.bucket, run.rounds)), INTERVAL_SECONDS + listing_seconds
    target = f"within one interval plus one listing ({limit:.2f} s)"
    yield Figure(f"change visible by polling every {INTERVAL_SECONDS} s", summary(delays), target, max(delays) <= limit)


def await_next_poll(cluster: Cluster) -> float:
    """Waits until a poll ends, and returns the seconds since it began."""
    polls = sync_point(cluster)["polls"]
    eventually(lambda: sync_point(cluster)["polls"] > polls, TIMEOUT_SECONDS)
    return float(metric(cluster, "ActiveSyncLagMs")) / 1000


def visibility_delays(cluster: Cluster, bucket: Bucket, files: int) -> Iterator[float]:
    """Creates, overwrites and deletes objects, and times each change until a listing through GooseFS shows it."""
    fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})
    # Once the directory is loaded, listings no longer reach the store.
    fs.list_status("/data")
    for key in (f"probe-{number}" for number in range(files)):
        for content in [b"first", b"overwritten", None]:
            if content:
                bucket.put(key, content)
            else:
                bucket.delete(key)
            start, expected = time.perf_counter(), [len(content)] if content else []
            while [entry.length for entry in fs.list_status("/data") if entry.name == key] != expected:
                assert time.perf_counter() - start < TIMEOUT_SECONDS, f"the change of {key} never became visible"
                time.sleep(PROBE_SECONDS)
            yield time.perf_counter() - start
            assert not content or fs.read_file(f"/data/{key}") == content


def summary(delays: list[float]) -> str:
    return f"median {statistics.median(delays):.3f} s, maximum {max(delays):.3f} s of {len(delays)} changes"


if __name__ == "__main__":
    harness.main({"webhook": webhook, "polling": polling})
