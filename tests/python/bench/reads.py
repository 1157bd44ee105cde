"""Reads in difficult conditions: at random offsets of a cold file, from a frozen worker, and by slow readers."""

import os
import signal
import time
from collections.abc import Iterator

from bench import harness
from bench.driver import MIB, Driver, anonymous_bytes, content
from bench.harness import Figure, Run
from bench.split_cluster import SplitCluster
from s3.gateway import Endpoint
from stores.cluster import store_flags
from stores.s3 import ACCESS_KEY, SECRET_KEY

RANDOM_BYTES = 256 << 10
SLOW_READERS = 64
BUDGET_MIB = 256


def put_file(run: Run, mebibytes: int) -> bytes:
    """Uploads the file that a cluster serves as /data/files/0, and returns its content."""
    data = content(0, run.scaled(mebibytes) * MIB)
    run.bucket.put("files/0", data)
    return data


def start_cluster(run: Run, settings: dict[str, str]) -> SplitCluster:
    cluster = run.start(SplitCluster(run.directory / "cluster", settings))
    cluster.mount("data", f"s3://{run.bucket.name}/", run.remote.endpoint)
    return cluster


def random(run: Run) -> Iterator[Figure]:
    length = len(put_file(run, 512))
    calls = run.scaled(100)
    driver = Driver.start(f"gfs://{run.cluster().address}", run.directory)
    run.cleanup.callback(driver.close)
    for state in ("cold", "warm"):
        run.remote.take_traffic()
        seconds = driver.run("random", "/data/files", 1, length, calls=calls, size=RANDOM_BYTES)
        fetched = run.remote.take_traffic().down_bytes / (calls * RANDOM_BYTES)
        measured = f"{seconds / calls * 1000:.2f} ms, {fetched:.2f} store bytes per byte read"
        yield Figure(f"random {state} read of {RANDOM_BYTES >> 10} KiB", measured)


def fallback(run: Run) -> Iterator[Figure]:
    data = put_file(run, 256)
    cluster = start_cluster(run, {})
    store_options = [flag for flag in store_flags(run.remote.endpoint) if "=" in flag]
    settings = run.directory / "client.properties"
    settings.write_text("".join(f"goosefs.user.store.option.{option}\n" for option in store_options))
    driver = Driver.start(f"gfs://{cluster.address}", run.directory, environment={"GOOSEFS_CONFIG_FILE": str(settings)})
    run.cleanup.callback(driver.close)
    store = Endpoint(run.remote.port, ACCESS_KEY, SECRET_KEY)
    direct = Driver.start(
        f"s3://{run.bucket.name}", run.directory, f"--endpoint={store.url}", environment=store.variables()
    )
    run.cleanup.callback(direct.close)
    direct_seconds = direct.run("read", "/files", 1, len(data))
    os.kill(cluster.workers[0].pid, signal.SIGSTOP)
    seconds = driver.run("read", "/data/files", 1, len(data))
    ratio = seconds / direct_seconds
    what = f"read of {len(data) // MIB} MiB while the worker is frozen, against a direct GET"
    yield Figure(what, f"{seconds:.2f} against {direct_seconds:.2f} s: {ratio:.2f}×", "≤ 1.05×", ratio <= 1.05)


def slow_readers(run: Run) -> Iterator[Figure]:
    """Each reader is an official client that takes 1 MiB of a cached file per second."""
    data = put_file(run, 64)
    cluster = start_cluster(run, {"goosefs.worker.process.memory.budget": f"{BUDGET_MIB}MB"})
    cluster.cli("fs", "load", "/data/files/0")
    readers = [cluster.client().open_file("/data/files/0") for _ in range(run.scaled(SLOW_READERS))]
    peak_mib = 0.0
    for offset in range(0, run.scaled(20) * MIB, MIB):
        for reader in readers:
            assert reader.read(MIB) == data[offset : offset + MIB]
        time.sleep(1)
        peak_mib = max(peak_mib, anonymous_bytes([cluster.workers[0].pid]) / MIB)
    what = f"worker memory with {len(readers)} slow readers"
    yield Figure(what, f"{peak_mib:.0f} MiB", f"≤ {BUDGET_MIB} MiB, its budget", peak_mib <= BUDGET_MIB)


if __name__ == "__main__":
    harness.main({"random": random, "fallback": fallback, "slow-readers": slow_readers})
