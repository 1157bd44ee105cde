"""Load jobs: their speed against rclone, their memory on the master, and their effect on warm reads."""

import json
import os
import random
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any

from bench import harness
from bench.driver import MIB, anonymous_bytes
from bench.harness import Figure, Run, timed
from conftest import Group
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "2GB"}
LOAD = ("fs", "distributedLoad", "--json")


def content(number: int, size: int) -> bytes:
    return random.Random(number).randbytes(size)


def rclone_copy(run: Run, streams: int, target: Path) -> None:
    store = {"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": run.remote.endpoint, "REGION": REGION}
    store |= {"ACCESS_KEY_ID": ACCESS_KEY, "SECRET_ACCESS_KEY": SECRET_KEY}
    environment = {f"RCLONE_CONFIG_REMOTE_{key}": value for key, value in store.items()}
    environment |= {"HOME": str(run.directory), "AWS_EC2_METADATA_DISABLED": "true"}
    command = [os.environ["GOOSEFS_TEST_RCLONE"], "copy", f"remote:{run.bucket.name}", str(target)]
    flags = ["--config=/dev/null", f"--transfers={streams}", "--multi-thread-streams=0"]
    subprocess.run(command + flags, env=environment, check=True)


def against_rclone(run: Run, count: int, size: int, streams: int) -> Iterator[Figure]:
    run.bucket.put_many({str(number): content(number, size) for number in range(count)})
    ours, theirs, copy = [], [], run.directory / "copy"
    for _ in range(run.rounds):
        # One request per task, as rclone has one per transfer.
        cluster = run.cluster(CACHE | {"goosefs.worker.ufs.read.parallelism": 1})
        start = time.perf_counter()
        cluster.cli(*LOAD, "--active-jobs", streams, "/data")
        ours.append(time.perf_counter() - start)
        theirs.append(timed(lambda: rclone_copy(run, streams, copy))[0])
        client = cluster.client()
        run.remote.take_traffic()
        for number in range(count):
            assert client.read_file(f"/data/{number}") == (copy / str(number)).read_bytes() == content(number, size)
        assert run.remote.take_traffic().down_bytes == 0, "the files were not cached"
        cluster.stop()
        shutil.rmtree(cluster.directory / "cache")
        shutil.rmtree(copy)
    job, rclone = statistics.median(ours), statistics.median(theirs)
    measured = f"{job:.2f} s, rclone {rclone:.2f} s: {job / rclone:.2f}x"
    yield Figure(f"load {count} files of {size >> 10} KiB, {streams} streams", measured, "at most 1x", job <= rclone)


def large(run: Run) -> Iterator[Figure]:
    return against_rclone(run, 8, run.scaled(128 * MIB), streams=8)


def small(run: Run) -> Iterator[Figure]:
    return against_rclone(run, run.scaled(4000), 64 << 10, streams=32)


class SingleMaster(Group):
    """A master and a worker in separate processes."""

    MASTERS = range(1)


def heap_mib(cluster: Group) -> float:
    return anonymous_bytes([cluster.processes["master0"].pid]) / MIB


def job_memory_mib(cluster: Group, files: int) -> float:
    # The dry run loads the metadata, and the restart returns the memory that it used. `count` refills the caches.
    cluster.run(*LOAD, "-dryrun", "/tree")
    cluster.stop_master(0)
    cluster.start_master(0)
    cluster.leader()
    cluster.run("fs", "count", "/tree")
    before = peak = heap_mib(cluster)
    command = subprocess.Popen(cluster.command([*LOAD, "/tree"], "client"), stdout=PIPE, stderr=DEVNULL)
    while command.poll() is None:
        peak = max(peak, heap_mib(cluster))
        time.sleep(0.02)
    job = json.loads(command.communicate()[0])
    assert job["status"] == "COMPLETED" and job["total"]["files"] == files, job
    return peak - before


def memory(run: Run) -> Iterator[Figure]:
    """Only the first 2,000 files have data. They fill the job's window, without a million blocks in the worker."""
    for directories in sorted({run.scaled(100), run.scaled(1000)}):
        cluster = SingleMaster(run.directory / str(directories))
        run.cleanup.callback(cluster.stop)
        for number in range(directories):
            directory = cluster.directory / "ufs" / "tree" / f"{number:04}"
            directory.mkdir(parents=True)
            (directory / "0").write_bytes(b"data" if number < 2 else b"")
            for name in range(1, 1000):
                os.link(f"{directory}/0", f"{directory}/{name}")
        growth = job_memory_mib(cluster.start(), directories * 1000)
        cluster.kill(0)
        what = f"master memory for a load of {directories * 1000:,} files"
        yield Figure(what, f"{growth:.1f} MiB", "at most 64 MiB", growth <= 64)


def read_p99_ms(client: Any, data: bytes, seconds: float) -> float:
    latencies, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        latency, read = timed(lambda: client.read_file("/data/hot"))
        assert read == data
        latencies.append(latency * 1000)
    return statistics.quantiles(latencies, n=100)[98]


def reads(run: Run) -> Iterator[Figure]:
    hot, rate = content(0, MIB), run.scaled(20 * MIB)
    run.bucket.put_many({"hot": hot} | {f"cold/{number}": content(number, rate) for number in range(10)})
    cluster = run.cluster(CACHE)
    cluster.cli(*LOAD, "/data/hot")
    client, idle, busy = cluster.client(), [], []
    for _ in range(run.rounds):
        idle.append(read_p99_ms(client, hot, 5))
        run.remote.take_traffic()
        command = cluster.spawn(*LOAD, "--bandwidth", rate, "/data/cold")
        read_p99_ms(client, hot, 1.5)
        busy.append(read_p99_ms(client, hot, 5))
        assert run.remote.take_traffic().down_bytes >= 4 * rate and command.poll() is None, "the load was not running"
        assert command.wait() == 0
        cluster.cli("job", "free", "/data/cold")
    before, during = statistics.median(idle), statistics.median(busy)
    what = f"p99 of warm 1 MiB reads during a load at {rate / MIB:.0f} MiB/s"
    yield Figure(
        what, f"{during:.2f} ms, idle {before:.2f} ms: {during / before:.2f}x", "at most 2x", during <= 2 * before
    )


if __name__ == "__main__":
    harness.main({"large": large, "small": small, "memory": memory, "reads": reads})
