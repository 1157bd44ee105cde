"""Large writes by this build and by a baseline build, for the part `checkpoints`.

$GOOSEFS_BENCH_BASELINE names the baseline's `goosefs`, with `goosefs-hadoop.jar` beside it. Each build has its own
cluster. They take turns to go first, and the first round is a warm-up. MUST_CACHE shows the cost in the client, which
the remote store may hide.
"""

import contextlib
import dataclasses
import functools
import os
import random
import statistics
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.driver import MIB
from bench.fuse import CACHE, mount
from bench.harness import BASELINE_VARIABLE, Figure, Run, timed
from spark.gateway import Job, Jvm
from stores.cluster import Cluster

PART_BYTES = 6 * MIB

# Writes a file with this name and number of parts.
Write = Callable[[str, int], None]


@dataclasses.dataclass(frozen=True)
class Workload:
    what: str
    # Starts a client of a cluster. The path is the JAR of its build, or None for this build.
    connect: Callable[[Run, Cluster, Path | None], Write]
    parts: int
    ratio_max: float


@functools.cache
def part() -> bytes:
    return random.Random(0).randbytes(PART_BYTES)


def connect_mount(run: Run, cluster: Cluster, _: Path | None) -> Write:
    mounted = mount(run, cluster)

    def write(name: str, parts: int) -> None:
        with open(mounted / name, "wb") as file:
            file.writelines([part()] * parts)
            file.flush()
            os.fsync(file)

    return write


def connect_jar(run: Run, cluster: Cluster, own_jar: Path | None) -> Write:
    directory = cluster.directory / "jvm"
    directory.mkdir()
    options = [f"-Djava.io.tmpdir={directory}"]
    jvm = run.cleanup.enter_context(contextlib.closing(Jvm(directory, [], options, own_jar)))
    job = Job(jvm, f"gfs://{cluster.address}/data", {})
    buffer = jvm.java.java.io.ByteArrayOutputStream()
    buffer.write(part())

    def write(name: str, parts: int) -> None:
        with contextlib.closing(job.fs.create(job.path(name))) as stream:
            for _ in range(parts):
                buffer.writeTo(stream)

    return write


MOUNT = Workload("checkpoint on a mount", connect_mount, parts=64, ratio_max=1.0)
JAR = Workload("write through the JAR", connect_jar, parts=170, ratio_max=1.1)


def start_build(run: Run, workload: Workload, policy: str, baseline: Path | None) -> Callable[[], float]:
    """Returns a function that writes, verifies and removes a file, and returns the seconds of the write."""
    cluster = run.cluster(CACHE, ["--wPolicy", policy], binary=baseline and str(baseline))
    write = workload.connect(run, cluster, baseline and baseline.with_name("goosefs-hadoop.jar"))
    parts = run.scaled(workload.parts)

    def measure() -> float:
        name = f"file-{random.getrandbits(64)}"
        os.sync()
        seconds = timed(lambda: write(name, parts))[0]
        with cluster.spawn("fs", "cat", f"/data/{name}", text=False) as reader:
            assert all(reader.stdout.read(PART_BYTES) == part() for _ in range(parts)), f"{name} has other bytes"
            assert not reader.stdout.read(), f"{name} is too long"
        cluster.cli("fs", "rm", f"/data/{name}")
        return seconds

    return measure


def compare(workload: Workload, run: Run) -> Iterator[Figure]:
    if not os.environ.get(BASELINE_VARIABLE):
        yield Figure(workload.what, f"skipped: {BASELINE_VARIABLE} is not set")
        return
    for policy in ("CACHE_THROUGH", "MUST_CACHE"):
        with contextlib.ExitStack() as cleanup:
            branch = run.branch(cleanup)
            current = start_build(branch, workload, policy, None)
            baseline = start_build(branch, workload, policy, Path(os.environ[BASELINE_VARIABLE]))
            seconds: dict[Callable[[], float], list[float]] = {current: [], baseline: []}
            for number in range(run.rounds + 1):
                for build in (current, baseline) if number % 2 else (baseline, current):
                    seconds[build].append(build())
        now = statistics.median(seconds[current][1:])
        before = statistics.median(seconds[baseline][1:])
        what = f"{workload.what}, {run.scaled(workload.parts) * PART_BYTES // MIB} MiB, {policy}"
        measured = f"{now / before:.2f}× the baseline's time: {now:.2f} s and {before:.2f} s"
        yield Figure(what, measured, f"≤ {workload.ratio_max}×", now / before <= workload.ratio_max)
