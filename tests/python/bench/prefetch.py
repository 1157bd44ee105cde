"""The gain of each kind of prefetch on the workload that it was made for.

Each sample has a new cluster and new clients, with default settings. The samples with and without the kind take turns
to go first. The gain is the share of the median time that the kind saves, and the traffic is that of the median sample.
A kind with several figures pays if one of them meets the target.

Kinds cover for each other. Those that $GOOSEFS_BENCH_PREFETCH_OFF lists stay off on both sides, as if they were
deleted, and their own rows are skipped.
"""

import collections
import contextlib
import dataclasses
import functools
import os
from collections.abc import Callable, Iterator
from unittest import mock

from bench import harness
from bench import prefetch_workloads as workloads
from bench.harness import Figure, Run, Traffic
from bench.prefetch_workloads import Workload
from bench.split_cluster import SplitCluster
from fuse.mount import why_unavailable
from stores.cluster import Cluster
from stores.s3 import PREFETCH_OFF

GAIN_MIN = 0.1
# The only kind that a namespace attribute turns off. The programs do not know its name.
WARMING = "warming"


@dataclasses.dataclass(frozen=True)
class Kind:
    # Fills the bucket, once for all samples.
    prepare: Callable[[Run], Workload]
    needs_mount: bool = False
    workers: int = 1


@dataclasses.dataclass(frozen=True)
class Sample:
    seconds: float
    traffic: Traffic


KINDS = {
    "window": Kind(workloads.official_stream),
    "runs": Kind(workloads.positioned_reads),
    "widening": Kind(workloads.footers),
    "stream": Kind(workloads.mount_scans, needs_mount=True),
    "chunks": Kind(workloads.hadoop_scans),
    "dense": Kind(workloads.mapped_model, needs_mount=True),
    "next-blocks": Kind(workloads.long_scan, needs_mount=True, workers=3),
    "next-files": Kind(workloads.tar, needs_mount=True),
    "preview": Kind(workloads.small_gets),
    WARMING: Kind(workloads.first_epoch, needs_mount=True),
    "early-read": Kind(workloads.parquet_columns),
    "list-ahead": Kind(workloads.walk, needs_mount=True),
}


def parse_kinds(text: str) -> set[str]:
    names = {name.strip() for name in text.split(",")} - {""}
    if unknown := names - KINDS.keys():
        raise SystemExit(f"{PREFETCH_OFF} has the unknown kind {min(unknown)!r}; choose from {', '.join(KINDS)}")
    return names


def start_cluster(run: Run, workers: int, flags: list[str]) -> Cluster:
    if workers == 1:
        return run.cluster(flags=flags)
    endpoint = run.remote.endpoint
    cluster = run.start(SplitCluster(run.directory / "cluster", {}))
    cluster.add_workers(workers - 1)
    cluster.mount("data", f"s3://{run.bucket.name}/", endpoint, *flags)
    return cluster


def run_once(run: Run, workload: Workload, workers: int, disabled: set[str]) -> dict[str, Sample]:
    """Returns a sample for each phase of the workload."""
    variables = {PREFETCH_OFF: ",".join(sorted(disabled - {WARMING}))}
    flags = ["--attribute=goosefs.underfs.warming.enabled=false"] if WARMING in disabled else []
    with mock.patch.dict(os.environ, variables), contextlib.ExitStack() as cleanup:
        branch = run.branch(cleanup)
        cluster = start_cluster(branch, workers, flags)
        branch.remote.take_traffic()
        return {phase.what: Sample(phase.seconds, branch.remote.take_traffic()) for phase in workload(branch, cluster)}


def median(samples: list[Sample]) -> Sample:
    return sorted(samples, key=lambda sample: sample.seconds)[len(samples) // 2]


def describe(samples: list[Sample]) -> str:
    middle = median(samples)
    times = [sample.seconds for sample in samples]
    traffic = f"{middle.traffic.total_requests:,} requests, {middle.traffic.down_bytes / 1e6:.1f} MB"
    return f"{middle.seconds:.2f} s ({min(times):.2f}–{max(times):.2f}), {traffic}"


def compare(name: str, always_off: set[str], run: Run) -> Iterator[Figure]:
    kind = KINDS[name]
    if name in always_off:
        yield Figure(name, f"skipped: {PREFETCH_OFF} lists it")
        return
    if kind.needs_mount and (reason := why_unavailable()):
        yield Figure(name, f"skipped: {reason}")
        return
    workload = kind.prepare(run)
    disabled = {"on": always_off, "off": always_off | {name}}
    phases: dict[str, dict[str, list[Sample]]] = collections.defaultdict(lambda: {"on": [], "off": []})
    for number in range(run.rounds):
        for side in ("off", "on") if number % 2 else ("on", "off"):
            for what, sample in run_once(run, workload, kind.workers, disabled[side]).items():
                phases[what][side].append(sample)
    label = f"{name} (without {', '.join(sorted(always_off))})" if always_off else name
    for what, sides in phases.items():
        ratio = median(sides["on"]).seconds / median(sides["off"]).seconds
        gain = 1 - ratio
        measured = f"{ratio:.2f}× the time, gains {gain:.1%}"
        yield Figure(f"{label}: {what}", measured, f"gains {GAIN_MIN:.0%}", gain >= GAIN_MIN)
        for side, samples in sides.items():
            yield Figure(f"{label}: {what}, {side}", describe(samples))


if __name__ == "__main__":
    listed = parse_kinds(os.environ.get(PREFETCH_OFF, ""))
    harness.main({name: functools.partial(compare, name, listed) for name in KINDS})
