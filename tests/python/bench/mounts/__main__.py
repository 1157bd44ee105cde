"""Runs the steps on a new mount of each system in each round."""

import collections
import contextlib
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from bench import bucket_mounts, harness
from bench.bucket_mounts import System
from bench.harness import Figure, Run, timed
from bench.mounts import steps
from bench.mounts.figures import OURS, Result, Sample, Target, figures
from bench.mounts.steps import Change, Step, Workload
from bench.rounds import in_turn
from stores.s3 import Bucket

SYSTEMS: dict[str, System] = {
    OURS: bucket_mounts.mount_goosefs,
    f"{OURS}-1min": lambda run: bucket_mounts.mount_goosefs(run, "--freshness", "1min"),
    "mountpoint": bucket_mounts.mount_mountpoint,
    "s3fs": bucket_mounts.mount_s3fs,
    "geesefs": bucket_mounts.mount_geesefs,
    "rclone": bucket_mounts.mount_rclone,
}
PROGRAMS = {
    "mountpoint": bucket_mounts.MOUNTPOINT,
    "s3fs": "s3fs",
    "geesefs": bucket_mounts.GEESEFS,
    "rclone": os.environ.get("GOOSEFS_TEST_RCLONE") or "$GOOSEFS_TEST_RCLONE",
}
EVERYDAY_TARGETS = [
    Target(steps.FIRST_EPOCH, "rclone", 0.25),
    Target(steps.SECOND_EPOCH, "rclone", 0.35),
    Target(steps.EPOCH_WITHOUT_PAGES, "rclone", 0.35),
    Target(steps.RSYNC, "s3fs", 0.33),
]
# The pause after each step. Requests within it count towards the step, and attributes of one second expire.
SETTLE_SECONDS = 1.2
POLL_SECONDS = 0.02
STORE_TIMEOUT_SECONDS = 300


def everyday(run: Run) -> Iterator[Figure]:
    return compare(run, SYSTEMS, Workload(run).everyday, EVERYDAY_TARGETS)


def conditional_deletes(run: Run) -> Iterator[Figure]:
    """MinIO ignores the condition of a delete. Without another writer, it responds as a store that enforces it."""
    flag = "--attribute=goosefs.underfs.s3.conditions.enforced=true"
    systems: dict[str, System] = {OURS: lambda run: bucket_mounts.mount_goosefs(run, flag), "s3fs": SYSTEMS["s3fs"]}
    return compare(run, systems, Workload(run).removal, [Target(steps.REMOVE, "s3fs", 0.6)])


def compare(
    run: Run, systems: dict[str, System], steps_at: Callable[[Path], list[Step]], targets: list[Target]
) -> Iterator[Figure]:
    names = []
    for name in harness.selected_systems({name: name for name in SYSTEMS}):
        if name not in systems:
            continue
        if name in PROGRAMS and not shutil.which(PROGRAMS[name]):
            yield Figure(name, f"skipped: {PROGRAMS[name]} was not found")
        else:
            names.append(name)
    results: dict[str, dict[str, Result]] = collections.defaultdict(lambda: {name: Result() for name in names})
    for number in range(run.rounds):
        for name in in_turn(names, number):
            print(f"  {name}: round {number + 1}", file=sys.stderr)
            with contextlib.ExitStack() as cleanup:
                cleanup.callback(delete_output, run.bucket)
                branch = run.branch(cleanup)
                for step, outcome in run_steps(branch, systems[name], steps_at):
                    results[step.name][name].add(outcome)
    yield from figures(results, targets)


def run_steps(run: Run, system: System, steps_at: Callable[[Path], list[Step]]) -> Iterator[tuple[Step, Sample | str]]:
    """Yields each step with its sample or its error. An error stops neither later steps nor other systems."""
    try:
        root = system(run)
    except Exception as error:
        yield from ((step, f"no mount: {describe(error)}") for step in steps_at(run.directory))
        return
    os.sync()
    for step in steps_at(root):
        try:
            yield step, measure(run, step)
        except Exception as error:
            yield step, describe(error)


def describe(error: Exception) -> str:
    return " ".join(f"{type(error).__name__}: {error}".split())[:120]


def measure(run: Run, step: Step) -> Sample:
    step.prepare()
    run.remote.take_traffic()
    seconds, result = timed(step.work)
    stored_seconds = seconds + await_change(run.bucket, step.change) if step.change else None
    time.sleep(SETTLE_SECONDS)
    requests = run.remote.take_traffic().total_requests
    assert step.verify(result), "the result is wrong"
    if step.change:
        stored = {key: data for prefix in step.change.prefixes for key, data in run.bucket.contents(prefix).items()}
        assert stored == step.change.objects, "the bucket has other bytes"
    return Sample(seconds, stored_seconds, requests)


def await_change(bucket: Bucket, change: Change) -> float:
    """Returns the seconds until the start of the first listing that shows the change. It bypasses the proxy."""
    expected = {key: len(data) for key, data in change.objects.items()}
    started_at = time.perf_counter()
    while (waited := time.perf_counter() - started_at) < STORE_TIMEOUT_SECONDS:
        entries = bucket.client.list_objects_v2(Bucket=bucket.name, Prefix=steps.OUTPUT).get("Contents", [])
        sizes = {entry["Key"]: entry["Size"] for entry in entries if entry["Key"].startswith(tuple(change.prefixes))}
        if {key: size for key, size in sizes.items() if not key.endswith("/")} == expected:
            return waited
        time.sleep(POLL_SECONDS)
    raise TimeoutError(f"the bucket lacks the change after {STORE_TIMEOUT_SECONDS} s")


def delete_output(bucket: Bucket) -> None:
    for key in reversed(bucket.keys(steps.OUTPUT)):
        bucket.delete(key)


if __name__ == "__main__":
    harness.main({"everyday": everyday, "conditional-deletes": conditional_deletes})
