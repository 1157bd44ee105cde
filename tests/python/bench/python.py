"""The Python package, beside other clients of the same worker on this host, and beside s3fs on the remote store.

Contenders alternate, after one round that warms them up, and each figure is a median. All bytes are verified. The Rust
client compares its chunks while it is timed, whereas the package copies them into a buffer that is compared afterwards.
"""

import contextlib
import functools
import getpass
import io
import random
import statistics
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pyarrow
import pyarrow.parquet

import extras
from bench import batch_reader
from bench.driver import MIB, Driver, content
from bench.harness import Figure, Run, main, timed
from package.scenarios import job_variables
from package.staging import stage
from s3.gateway import Endpoint, local_port
from stores.cluster import Cluster

SMALL_FILES = 2048
SMALL_BYTES = 64 << 10
BATCH_FILES = 128
LARGE_BYTES = 384 * MIB
PARQUET_FILES = 8
PARQUET_ROWS = 1_000_000
# The number of files that are read one at a time, and in one call.
S3_READS = {"open": 50, "cat": 512}
PANDAS_BYTES = 100_000_000
PANDAS_PARTITIONS = 10
PANDAS_COLUMNS = 4
BULK_FILES = 50
BULK_BYTES = 4 << 10
CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "2GB"}


def warm_cluster(run: Run, objects: Mapping[str, bytes]) -> Cluster:
    run.bucket.put_many(objects)
    cluster = run.cluster(CACHE)
    cluster.cli("fs", "distributedLoad", "/data")
    return cluster


def connect(cluster: Cluster) -> Any:
    stage()
    from goosefs_io import GooseFileSystem

    return GooseFileSystem(cluster.address)


def median_seconds(run: Run, contenders: Mapping[str, Callable[[], float]]) -> dict[str, float]:
    rounds = [{name: measure() for name, measure in contenders.items()} for _ in range(run.rounds + 1)]
    return {name: statistics.median(times[name] for times in rounds[1:]) for name in contenders}


def batches(run: Run) -> Iterator[Figure]:
    count = run.scaled(SMALL_FILES)
    cluster = warm_cluster(run, {str(number): content(number, SMALL_BYTES) for number in range(count)})
    gateway = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser())
    expected = run.directory / "expected"
    expected.write_bytes(b"".join(content(number, SMALL_BYTES) for number in range(count)))

    def contender(python: str | Path, client: str, address: str) -> Callable[[], float]:
        # With -P, the modules beside the script do not hide installed ones.
        command: list[str | Path] = [python, "-P", batch_reader.__file__, client, address, expected]
        driver = Driver(command, gateway.variables() | {"PYTHONPATH": str(stage())})
        run.cleanup.callback(driver.close)
        return lambda: driver.run("read", "/data", count, SMALL_BYTES, in_flight=BATCH_FILES)

    contenders = {
        "goosefs-io": contender(sys.executable, "package", cluster.address),
        "the official client": contender(sys.executable, "official", cluster.address),
        "s3fs": contender(extras.environment("s3fs") / "python", "s3fs", gateway.url),
    }
    seconds = median_seconds(run, contenders)
    for name, elapsed in seconds.items():
        yield Figure(f"batches of 64 KiB files, {name}", f"{count / elapsed:,.0f} files/s")
    for name, target in [("the official client", 3), ("s3fs", 10)]:
        ratio = seconds[name] / seconds["goosefs-io"]
        yield Figure(f"batches, against {name}", f"{ratio:.1f}×", f"at least {target}×", ratio >= target)


def large(run: Run) -> Iterator[Figure]:
    expected = content(0, run.scaled(LARGE_BYTES))
    cluster = warm_cluster(run, {"0": expected})
    fs = connect(cluster)
    driver = run.cleanup.enter_context(contextlib.closing(Driver.start(f"gfs://{cluster.address}", run.directory)))

    def read_into(buffer: bytearray) -> None:
        with fs.open("/data/0") as file:
            file.readinto(buffer)

    def package() -> float:
        # Filling the buffer keeps its page faults out of the measurement.
        buffer = bytearray(b"\xff") * len(expected)
        elapsed, _ = timed(lambda: read_into(buffer))
        assert buffer == expected, "wrong bytes"
        return elapsed

    seconds = median_seconds(
        run, {"goosefs-io": package, "Rust": lambda: driver.run("read", "/data", 1, len(expected))}
    )
    for name, elapsed in seconds.items():
        yield Figure(f"one file of {len(expected) // MIB} MiB, {name}", f"{len(expected) / elapsed / 1e6:,.0f} MB/s")
    share = seconds["Rust"] / seconds["goosefs-io"]
    yield Figure("one file, against the Rust client", f"{share:.0%}", "at least 80%", share >= 0.8)


def parquet(run: Run) -> Iterator[Figure]:
    rng = random.Random(0)
    rows = run.scaled(PARQUET_ROWS)
    table = pyarrow.table(
        {
            "id": range(rows),
            "price": [rng.random() for _ in range(rows)],
            "quantity": rng.choices(range(50), k=rows),
            "customer": [f"customer {rng.randrange(100_000)}" for _ in range(rows)],
        }
    )
    directory = run.directory / "table"
    directory.mkdir()
    for number in range(PARQUET_FILES):
        pyarrow.parquet.write_table(table, directory / f"{number}.parquet")
    fs = connect(warm_cluster(run, {path.name: path.read_bytes() for path in directory.iterdir()}))

    def scan(path: str | Path, filesystem: Any = None) -> float:
        elapsed, result = timed(lambda: pyarrow.parquet.read_table(path, filesystem=filesystem))
        assert result == pyarrow.concat_tables([table] * PARQUET_FILES), "wrong rows"
        return elapsed

    seconds = median_seconds(run, {"goosefs-io": lambda: scan("/data", fs), "local disk": lambda: scan(directory)})
    for name, elapsed in seconds.items():
        yield Figure(f"Parquet scan, {name}", f"{elapsed * 1000:,.0f} ms")
    ratio = seconds["goosefs-io"] / seconds["local disk"]
    yield Figure("Parquet scan, time against a local disk", f"{ratio:.2f}×", "at most 1.2×", ratio <= 1.2)


def originals(run: Run, name: str, count: int, length: int) -> dict[str, bytes]:
    """Writes the local files of `fsspec_client`, and returns them by key."""
    files = {f"{name}/{number}": content(number, length) for number in range(run.scaled(count))}
    (run.directory / name).mkdir()
    for key, data in files.items():
        (run.directory / key).write_bytes(data)
    return files


def fsspec_client(run: Run, cluster: Cluster, url: str, *launcher: str) -> Driver:
    script = Path(__file__).with_name("fsspec_client.py")
    variables = job_variables(cluster.address, run.remote.endpoint) | {"PYTHONPATH": str(stage())}
    driver = Driver([extras.environment("s3fs") / "python", "-P", *launcher, script, url, run.directory], variables)
    return run.cleanup.enter_context(contextlib.closing(driver))


def s3_paths(run: Run, is_down: bool) -> Iterator[Figure]:
    objects: dict[str, bytes] = {}
    for operation, count in S3_READS.items():
        objects |= originals(run, operation, count, SMALL_BYTES)
    cluster = warm_cluster(run, objects)
    cluster.cli("ns", "setPolicy", "--freshness", "10min", "data")
    url = f"s3://{run.bucket.name}"
    drivers = {
        "s3fs": fsspec_client(run, cluster, url),
        "ours": fsspec_client(run, cluster, url, "-m", "goosefs_io", "run"),
    }
    if is_down:
        cluster.kill()
    target = 0.9 if is_down else 5
    for operation, count in S3_READS.items():
        contenders = {name: functools.partial(driver.run, operation, operation) for name, driver in drivers.items()}
        seconds = median_seconds(run, contenders)
        ratio = seconds["s3fs"] / seconds["ours"]
        what = f"{operation} of 64 KiB files by s3://, {'cluster down' if is_down else 'warm'}"
        measured = f"{run.scaled(count) / seconds['ours']:,.0f} files/s, {ratio:.2f}× s3fs"
        yield Figure(what, measured, f"at least {target}×", ratio >= target)


def pandas(run: Run) -> Iterator[Figure]:
    rng = random.Random(0)
    # Random numbers do not compress.
    rows = run.scaled(PANDAS_BYTES) // PANDAS_PARTITIONS // PANDAS_COLUMNS // 8
    objects = {}
    for day in range(PANDAS_PARTITIONS):
        columns = {f"c{number}": [rng.random() for _ in range(rows)] for number in range(PANDAS_COLUMNS)}
        output = io.BytesIO()
        pyarrow.parquet.write_table(pyarrow.table(columns), output, use_dictionary=False)
        objects[f"table/day={day}/0.parquet"] = output.getvalue()
        path = run.directory / f"table/day={day}/0.parquet"
        path.parent.mkdir(parents=True)
        path.write_bytes(output.getvalue())
    cluster = warm_cluster(run, objects)
    script = Path(__file__).with_name("pandas_client.py")
    variables = job_variables(cluster.address, run.remote.endpoint) | {"PYTHONPATH": str(stage())}
    traffic = {}

    def contender(name: str, *launcher: str) -> Callable[[], float]:
        python = extras.environment("frames") / "python"
        driver = Driver([python, "-P", *launcher, script, f"s3://{run.bucket.name}", run.directory], variables)
        run.cleanup.callback(driver.close)

        def measure() -> float:
            run.remote.take_traffic()
            elapsed = driver.run("read", "table")
            traffic[name] = run.remote.take_traffic()
            return elapsed

        return measure

    contenders = {"direct": contender("direct"), "warm": contender("warm", "-m", "goosefs_io", "run")}
    seconds = median_seconds(run, contenders)
    what = f"pandas.read_parquet of {sum(map(len, objects.values())) / 1e6:.0f} MB in {PANDAS_PARTITIONS} partitions"
    for name, elapsed in seconds.items():
        store = f"{traffic[name].total_requests} requests, {traffic[name].down_bytes / 1e6:.1f} MB"
        yield Figure(f"{what}, {name}", f"{elapsed * 1000:,.0f} ms, {store}")
    ratio = seconds["warm"] / seconds["direct"]
    yield Figure("pandas.read_parquet, time against the store", f"{ratio:.2f}×", "at most 0.5×", ratio <= 0.5)


def bulk(run: Run) -> Iterator[Figure]:
    files = originals(run, "tree", BULK_FILES, BULK_BYTES)
    cluster = run.cluster()
    urls = {"s3fs": f"s3://{run.bucket.name}/s3fs", "ours": "gfs:///data/ours"}
    drivers = {name: fsspec_client(run, cluster, url) for name, url in urls.items()}
    requests = {}

    def measure(name: str, operation: str) -> float:
        run.remote.take_traffic()
        elapsed = drivers[name].run(operation, "tree")
        requests[name, operation] = run.remote.take_traffic().total_requests
        expected = {f"{name}/{key}": data for key, data in files.items() if operation == "put"}
        assert run.bucket.contents() == expected, "wrong objects"
        return elapsed

    operations = ["put", "rm"]
    seconds = median_seconds(
        run, {f"{name} {call}": functools.partial(measure, name, call) for name in urls for call in operations}
    )
    for call in operations:
        for name, label in [("s3fs", "s3fs"), ("ours", "goosefs-io")]:
            measured = f"{seconds[f'{name} {call}'] * 1000:.0f} ms, {requests[name, call]} requests"
            yield Figure(f"{call} of {len(files)} files, {label}", measured)
        ratio = seconds[f"ours {call}"] / seconds[f"s3fs {call}"]
        yield Figure(f"{call}, time against s3fs", f"{ratio:.2f}×", "at most 1.5×", ratio <= 1.5)


if __name__ == "__main__":
    main(
        {
            "batches": batches,
            "large": large,
            "parquet": parquet,
            "s3-warm": functools.partial(s3_paths, is_down=False),
            "s3-down": functools.partial(s3_paths, is_down=True),
            "pandas": pandas,
            "bulk": bulk,
        }
    )
