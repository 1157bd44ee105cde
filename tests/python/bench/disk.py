"""Reads a cached file that is four times as large as the page cache, beside `fio` on the same disk.

The readers and the servers share one memory control group. Each pass starts with none of the data in memory.
"""

import contextlib
import dataclasses
import functools
import json
import os
import shutil
import statistics
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

from bench import harness
from bench.driver import MIB, PATTERN, Driver
from bench.fuse import drop_pages, mount
from bench.harness import Figure, Run
from conftest import eventually
from fuse.mount import why_unavailable
from stores.cluster import Cluster

DATA_MIB = 2048
MEMORY_MIB = 512
# The limit also covers the buffers of the processes, which do not shrink with the data.
MEMORY_MIB_MIN = 256
# A worker leases at most a quarter of its capacity for short-circuit reads.
CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "10GB"}


@dataclasses.dataclass(frozen=True)
class Workload:
    name: str
    is_random: bool
    call_bytes: int
    readers: int
    calls_per_reader: int

    @property
    def calls(self) -> int:
        return self.readers * self.calls_per_reader


@contextlib.contextmanager
def memory_group(limit_bytes: int) -> Iterator[Path]:
    """Creates a control group below this process's own, and yields the file to which members' ids are written."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    controller, limit = ("memory", "memory.limit_in_bytes") if "memory" in groups else ("", "memory.max")
    group = Path(f"/sys/fs/cgroup/{controller}{groups[controller]}/goosefs-bench-{os.getpid()}")

    def remove() -> bool:
        with contextlib.suppress(OSError):
            group.rmdir()
        return not group.exists()

    group.mkdir()
    try:
        (group / limit).write_text(str(limit_bytes))
        yield group / "cgroup.procs"
    finally:
        eventually(remove, what=f"the processes of {group} to exit")


def cached_cluster(run: Run, source: Path, length: int) -> Cluster:
    """Writes `source`, and starts a cluster that serves its directory at /data and has cached it."""
    source.parent.mkdir()
    with open(source, "wb") as file:
        for offset in range(0, length, len(PATTERN)):
            file.write(PATTERN[: length - offset])
    cluster = run.start(Cluster(run.directory / "cluster", CACHE))
    cluster.cli("ns", "create", "data", source.parent)
    cluster.cli("fs", "load", "/data")
    return cluster


def fio_seconds(members: Path, file: Path, workload: Workload) -> float:
    """Runs the workload with blocking reads through the page cache, as a program on a local disk would."""
    options = {
        "name": "baseline",
        "filename": file,
        "ioengine": "psync",
        "rw": "randread" if workload.is_random else "read",
        "bs": workload.call_bytes,
        "numjobs": workload.readers,
        "io_size": workload.calls_per_reader * workload.call_bytes,
        "output-format": "json",
    }
    command = ["sh", "-c", 'echo $$ >"$0" && exec fio "$@"', str(members), "--readonly", "--thread"]
    command += ["--group_reporting", *(f"--{name}={value}" for name, value in options.items())]
    result = json.loads(subprocess.check_output(command))["jobs"][0]["read"]
    assert result["total_ios"] == workload.calls
    return float(result["runtime"]) / 1000


def driver_seconds(driver: Driver, directory: str, length: int, workload: Workload) -> float:
    """Runs the workload in a load generator, which verifies every byte."""
    if not workload.is_random:
        return driver.run("read", directory, length=length)
    return driver.run(
        "random", directory, length=length, calls=workload.calls, in_flight=workload.readers, size=workload.call_bytes
    )


def compare(
    run: Run, workload: Workload, readers: dict[str, Callable[[Workload], float]], files: list[Path]
) -> Iterator[Figure]:
    """Runs the readers in alternating rounds, and drops the pages of `files` before each pass."""
    seconds: dict[str, list[float]] = {name: [] for name in readers}
    for _ in range(run.rounds):
        for name, read in readers.items():
            for file in files:
                drop_pages(file)
            seconds[name].append(read(workload))
    mebibytes = workload.calls * workload.call_bytes / MIB
    rates = {name: mebibytes / statistics.median(rounds) for name, rounds in seconds.items()}
    for name, rate in rates.items():
        yield Figure(f"{workload.name}, {name}", f"{rate:,.0f} MiB/s")
        if name != "fio" and "fio" in rates:
            yield Figure(f"{workload.name}, {name}, share of fio", f"{rate / rates['fio']:.0%}")


def reads(run: Run) -> Iterator[Figure]:
    length, memory_mib = run.scaled(DATA_MIB) * MIB, max(run.scaled(MEMORY_MIB), MEMORY_MIB_MIN)
    try:
        members = run.cleanup.enter_context(memory_group(memory_mib * MIB))
        limit = f"{memory_mib} MiB"
    except OSError as error:
        members, limit = Path(os.devnull), f"none, so reads evict no pages: {error}"
    yield Figure(f"memory limit for {length // MIB:,} MiB of data", limit)

    source = run.directory / "store/0"
    cluster = cached_cluster(run, source, length)
    assert cluster.process
    members.write_text(str(cluster.process.pid))
    blocks = list(cluster.directory.rglob("*.data"))
    assert sum(block.stat().st_size for block in blocks) == length
    files = [source, *blocks]
    readers: dict[str, Callable[[Workload], float]] = {}

    def add_reader(name: str, target: str | Path, directory: str, **environment: str) -> None:
        driver = Driver.start(target, run.directory, environment=environment)
        run.cleanup.callback(driver.close)
        members.write_text(str(driver.pid))
        readers[name] = functools.partial(driver_seconds, driver, directory, length)

    if shutil.which("fio"):
        readers["fio"] = functools.partial(fio_seconds, members, source)
    else:
        yield Figure("fio", "skipped: it is not installed")
    add_reader("native client", f"gfs://{cluster.address}", "/data")
    add_reader(
        "native client over TCP", f"gfs://{cluster.address}", "/data", GOOSEFS_USER_SHORT_CIRCUIT_ENABLED="false"
    )
    if reason := why_unavailable():
        yield Figure("mount", f"skipped: {reason}")
    else:
        for name, options in {"mount": "", "mount with direct_io": "direct_io"}.items():
            mounted = mount(run, cluster, options)
            members.write_text(str(mounted.pid))
            add_reader(name, mounted.path, "/")
            files.append(mounted / source.name)

    # The kernel drops only clean pages.
    os.sync()
    for workload in (
        Workload("sequential", False, MIB, readers=1, calls_per_reader=length // MIB),
        Workload("random 256 KiB, 8 readers", True, 256 << 10, readers=8, calls_per_reader=run.scaled(256)),
        Workload("random 4 KiB, 8 readers", True, 4 << 10, readers=8, calls_per_reader=run.scaled(1024)),
    ):
        yield from compare(run, workload, readers, files)


if __name__ == "__main__":
    harness.main({"reads": reads})
