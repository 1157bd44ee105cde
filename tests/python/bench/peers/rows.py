"""The rows of the comparison, in the order in which they run and are published.

Of the rows that share code, those with the most calls per second come first, because they warm a JVM soonest.
"""

import dataclasses
from collections.abc import Callable, Iterator
from functools import partial

from bench.driver import MIB
from bench.harness import Run
from bench.peers import epoch, queries, workloads
from bench.peers.system import Client, Work
from bench.peers.workloads import Files, Sampler, change, fixed, repeat

KIB = 1 << 10
LARGE = Files(1, 256 * MIB)
SMALL = Files(1000, 64 * KIB)
# The targets for Alluxio's server CPU per call, as a multiple of ours.
METADATA_CPU = 5
WARM_READ_CPU = 3

Prepare = Callable[[Run, list[Client]], Callable[[Client], Sampler]]


@dataclasses.dataclass(frozen=True)
class Row:
    """`title` describes one call. `prepare` does the shared set-up, and returns the set-up of one client."""

    title: str
    work: Work
    prepare: Prepare
    cpu_target: float = 0


def each(sampler: Callable[[Client], Sampler]) -> Prepare:
    return lambda _run, _clients: sampler


def _metadata() -> Iterator[tuple[str, Row]]:
    operations: dict[str, tuple[str, Work, Callable[[int, Client], Sampler]]] = {
        "create": ("Create and close", Work.CREATE_DELETE, partial(change, "write")),
        "stat": ("Stat", Work.LOOKUP, partial(repeat, "stat", SMALL)),
        "list": ("List 1,000 files", Work.LOOKUP, partial(repeat, "list", SMALL)),
        "rename": ("Rename a file", Work.RENAME, partial(change, "rename")),
        "delete": ("Delete", Work.CREATE_DELETE, partial(change, "delete")),
    }
    for name, (title, work, sampler) in operations.items():
        for n in (32, 1):
            yield f"{name}-{n}", Row(f"{title}, {n} in flight", work, each(partial(sampler, n)), METADATA_CPU)


def _warm_reads() -> Iterator[tuple[str, Row]]:
    transports = {
        "tcp": ("TCP", Work.TCP_READ),
        "local": ("short-circuit", Work.LOCAL_READ),
        "fuse": ("FUSE", Work.FUSE_READ),
    }
    patterns = {
        "random-4k": ("Warm random 4 KiB, 8 readers", partial(repeat, "random", LARGE, 8, size=4 * KIB)),
        "random-256k": ("Warm random 256 KiB, 8 readers", partial(repeat, "random", LARGE, 8, size=256 * KIB)),
        "small": ("Warm file of 64 KiB, 8 readers", partial(repeat, "read", SMALL, 8)),
        "sequential": ("Warm read of 256 MiB", partial(repeat, "read", LARGE, 1)),
    }
    for suffix, (transport, work) in transports.items():
        # On the same host, the data does not pass through the worker.
        target = WARM_READ_CPU if work is Work.TCP_READ else 0
        for name, (title, sampler) in patterns.items():
            yield f"{name}-{suffix}", Row(f"{title}, {transport}", work, each(sampler), target)


ROWS = {
    "start": Row("Start from an empty directory", Work.START, each(lambda client: partial(workloads.start, client))),
    **dict(_metadata()),
    "stat-fuse": Row("Stat, FUSE", Work.FUSE_LOOKUP, each(partial(repeat, "stat", SMALL, 1))),
    "list-fuse": Row("List 1,000 files, FUSE", Work.FUSE_LOOKUP, each(partial(repeat, "list", SMALL, 1))),
    **dict(_warm_reads()),
    "s3-small": Row("Warm S3 GET of 64 KiB, 32 clients", Work.S3_READ, each(partial(repeat, "read", SMALL, 32))),
    "s3-large": Row("Warm S3 GET of 256 MiB", Work.S3_READ, each(partial(repeat, "read", LARGE, 1))),
    "epoch": Row("Warm epoch of 1,000 files, 8 loaders, FUSE", Work.FUSE_READ, partial(epoch.prepare, SMALL)),
    "cold-small": Row(
        "Cold list and read of 400 files of 64 KiB, 32 readers",
        Work.COLD_READ,
        each(partial(fixed, workloads.cold_read, Files(400, 64 * KIB))),
    ),
    "cold-large": Row(
        "Cold read of 128 MiB", Work.COLD_READ, each(partial(fixed, workloads.cold_read, Files(1, 128 * MIB)))
    ),
    "write-through": Row(
        "Write-through of 128 MiB",
        Work.WRITE_THROUGH,
        each(partial(fixed, workloads.write_through, Files(1, 128 * MIB))),
    ),
    "cache-write": Row("Cache write of 256 MiB", Work.CACHE_WRITE, each(partial(fixed, workloads.cache_write, LARGE))),
    "directory-rename": Row(
        "Rename a directory of 250 objects in the store",
        Work.DIRECTORY_RENAME,
        each(partial(fixed, workloads.directory_rename, Files(250, KIB))),
    ),
    "spark": Row("Warm Spark queries, TPC-H Q6 and Q14", Work.QUERY, queries.prepare),
}
