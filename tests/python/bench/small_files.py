"""A million cached files of 4 KiB on one worker: disk space, inodes, memory and the time to restart.

A load job fills the cache from a directory store, whose files are hard links to a thousand distinct ones. A restart
lasts from the start of the process, after SIGKILL and with the cache evicted from the page cache, until the master has
accepted all blocks. Memory is the growth of the worker's `RssAnon` over that with an empty cache.

The `eviction` row fills the cache to 94%, and then loads a file that takes it over the high watermark. The official
client meanwhile reads one open file serially. Its longest read includes scheduling delays, so the row also reports the
longest read of an equally long period afterwards.
"""

import os
import random
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench import harness
from bench.driver import anonymous_bytes
from bench.harness import Figure, Run, timed
from bench.split_cluster import SplitCluster
from conftest import eventually

FILE_BYTES = 4096
FILES_PER_DIRECTORY = 1000
# Time for the worker to write its indexes, and for its allocator to return freed memory.
SETTLE_SECONDS = 3


def content(number: int) -> bytes:
    return random.Random(number).randbytes(FILE_BYTES)


def make_tree(root: Path, directories: int) -> None:
    for directory in range(directories):
        (root / str(directory)).mkdir(parents=True)
        for number in range(FILES_PER_DIRECTORY):
            if directory == 0:
                (root / "0" / str(number)).write_bytes(content(number))
            else:
                os.link(f"{root}/0/{number}", f"{root}/{directory}/{number}")


def settled_memory(cluster: SplitCluster) -> int:
    time.sleep(SETTLE_SECONDS)
    return anonymous_bytes([cluster.workers[0].pid])


def restart_seconds(cluster: SplitCluster, cache: list[Path], files: int) -> float:
    cluster.kill_worker(0)
    for path in filter(Path.is_file, cache):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    start = time.perf_counter()
    worker = cluster.start_worker_again(0)
    eventually(lambda: worker.metric("goosefs_worker_registrations_total"), 300, "the registration")
    seconds = time.perf_counter() - start
    assert worker.metric("goosefs_worker_blocks") == files
    return seconds


def million(run: Run) -> Iterator[Figure]:
    directories = run.scaled(1000)
    files = directories * FILES_PER_DIRECTORY
    cluster = run.start(SplitCluster(run.directory, {"goosefs.worker.tieredstore.level0.dirs.quota": "8GB"}))
    make_tree(cluster.store / "tree", directories)
    empty_bytes = settled_memory(cluster)

    job = cluster.spawn("fs", "distributedLoad", "/tree")
    seconds, (_, errors) = timed(job.communicate)
    assert job.returncode == 0, errors
    yield Figure(f"load of {files:,} files of 4 KiB", f"{files / seconds:,.0f} files/s")
    memory = (settled_memory(cluster) - empty_bytes) / files
    yield Figure("worker memory per file, after the load", f"{memory:.0f} bytes", "at most 150", memory <= 150)

    cache = list(cluster.workers[0].directory.glob("**/blocks/**/*"))
    disk = sum(path.stat().st_blocks for path in cache) * 512 / (files * FILE_BYTES)
    yield Figure("disk space against the files' size", f"{disk:.2f}x", "at most 1.2x", disk <= 1.2)
    yield Figure("inodes per file", f"{len(cache) / files:.4f}", "at most 0.01", len(cache) <= files / 100)

    seconds = statistics.median(restart_seconds(cluster, cache, files) for _ in range(run.rounds))
    yield Figure(f"worker restart with {files:,} files", f"{seconds:.2f} s", "at most 2 s", seconds <= 2)
    memory = (settled_memory(cluster) - empty_bytes) / files
    yield Figure("worker memory per file, after a restart", f"{memory:.0f} bytes", "at most 150", memory <= 150)

    client = cluster.client()
    for number in range(FILES_PER_DIRECTORY):
        assert client.read_file(f"/tree/{number % directories}/{number}") == content(number)
    assert cluster.workers[0].metric("goosefs_worker_fetch_bytes_total") == 0, "the files were not cached"


def longest_call_ms(call: Callable[[], None], background: Callable[[], None]) -> float:
    """Repeats `call` while `background` runs."""
    longest = 0.0
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(background)
        while not running.done():
            longest = max(longest, timed(call)[0])
        running.result()
    return longest * 1000


def eviction(run: Run) -> Iterator[Figure]:
    directories = run.scaled(1000)
    files = directories * FILES_PER_DIRECTORY
    quota_bytes = files * FILE_BYTES * 100 // 94
    tier = "goosefs.worker.tieredstore.level0"
    # With this watermark, one eviction removes a quarter of the files.
    cluster = run.start(
        SplitCluster(run.directory, {f"{tier}.dirs.quota": quota_bytes, f"{tier}.watermark.low.ratio": 0.7})
    )
    worker = cluster.workers[0]
    make_tree(cluster.store / "tree", directories)
    (cluster.store / "extra").write_bytes(bytes(quota_bytes // 50))

    def load(path: str) -> None:
        job = cluster.spawn("fs", "distributedLoad", path)
        _, errors = job.communicate()
        assert job.returncode == 0, errors

    def evict() -> None:
        load("/extra")
        eventually(lambda: worker.metric("goosefs_worker_evicted_blocks_total") >= files // 4, 300, "the eviction")
        time.sleep(SETTLE_SECONDS)

    load("/tree")
    time.sleep(SETTLE_SECONDS)
    assert worker.metric("goosefs_worker_blocks") == files
    reader = cluster.client().open_file("/tree/0/0")
    expected = content(0)

    def read() -> None:
        assert reader.read_at(0, FILE_BYTES) == expected

    read()
    seconds, longest = timed(lambda: longest_call_ms(read, evict))
    yield Figure(
        f"longest warm read, evicting among {files:,} blocks", f"{longest:.1f} ms", "at most 20 ms", longest <= 20
    )
    longest = longest_call_ms(read, lambda: time.sleep(seconds))
    yield Figure("longest warm read afterwards", f"{longest:.1f} ms")


if __name__ == "__main__":
    harness.main({"million": million, "eviction": eviction})
