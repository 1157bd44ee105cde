"""Measures store bytes per byte read in a full cache. Only the quota is set, to 100 files of 256 KiB on one worker.

Each figure has its own cluster, which is first filled with files that are read once. A proxy counts the bytes that the
store sends, so wasted prefetch counts against the cache. Nothing is timed: the proxy adds no delay, and `--rounds` and
`--shrink` have no effect. The official client reads, except in the row `mount`, which adds prefetch of the next files.

A training beside another workload makes shuffled epochs over twice the quota. It is in its fourth epoch, and reads one
file for each file of the other workload.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator

from bench import harness
from bench.harness import Figure, Run
from full_cache import workloads
from full_cache.cache import Cache, Layout
from full_cache.data import UNPACKED
from full_cache.readers import Mounted, Official, Reader
from full_cache.workloads import CACHED_TARGET, EPOCH_TARGETS, Order, Training
from stores.s3 import Bucket


@contextlib.contextmanager
def full_cache(run: Run) -> Iterator[Cache]:
    with contextlib.ExitStack() as cleanup:
        cache = Cache(cleanup, run.branch(cleanup).directory, Bucket(run.bucket.server), Layout(UNPACKED))
        cache.fill()
        yield cache


def figure(what: str, share: float, target: float) -> Figure:
    return Figure(what, f"{share:.1%}", f"≤ {target:.0%}", share <= target)


def epochs(what: str, connect: Callable[[Cache], Reader], order: Order, run: Run) -> Iterator[Figure]:
    for size, target in EPOCH_TARGETS.items():
        with full_cache(run) as cache:
            training = Training(cache, connect(cache), size, order).warm_up()
            yield figure(f"epochs 4 and 5 over {size}× the quota, {what}", training.run(2), target)


def hot_set(run: Run) -> Iterator[Figure]:
    for when, workload in {"after": workloads.hot_set_after_scan, "beside": workloads.hot_set_beside_scan}.items():
        with full_cache(run) as cache:
            yield figure(f"hot set {when} a scan", workload(cache, Official(cache)), CACHED_TARGET)


def new_data(run: Run) -> Iterator[Figure]:
    kinds = {"second pass over a new set": workloads.second_pass, "read of a job's output": workloads.read_of_output}
    for what, workload in kinds.items():
        with full_cache(run) as cache:
            yield figure(what, workload(cache, Official(cache)), CACHED_TARGET)
        with full_cache(run) as cache:
            training = Training(cache, Official(cache), 2).warm_up()
            yield Figure(f"{what}, beside a training", f"{workload(cache, Official(cache), training):.1%}")


if __name__ == "__main__":
    harness.main(
        {
            "in-order": functools.partial(epochs, "in order", Official, "in-order"),
            "shuffled": functools.partial(epochs, "shuffled", Official, "shuffled"),
            "mount": functools.partial(epochs, "in order on a mount", Mounted, "in-order"),
            "hot-set": hot_set,
            "new-data": new_data,
        }
    )
