"""Spark through GooseFS against the bare connectors, and the JNI library's memory use.

Spark has two task slots, and the data is TPC-H at scale 0.2 in Parquet. After two warm-up runs, each query runs on a
new cluster, again on that cluster, after the cluster is killed, and directly. All results must be equal. Tables are
listed once, before the timed runs. The connectors have their default read-ahead. For COS, both sides pass through a
protocol adapter written in Python. `small-files` has a freshness of one hour, and its connector mostly waits for the
store.
"""

import contextlib
import functools
import random
import statistics
import zlib
from collections.abc import Iterator

from bench import harness
from bench.driver import MIB, anonymous_bytes
from bench.harness import Figure, Run, timed
from bench.tpch import QUERIES, Sample, Warehouse
from spark.connectors import BARE, accelerated, connector_settings
from spark.gateway import Job, Jvm, counting
from spark.session import configure, spark_session
from spark.small_files import ROWS_PER_FILE, small_files

SCALE = 0.2

SCAN = "SELECT sum(l_orderkey), sum(l_partkey), max(l_extendedprice), sum(octet_length(l_comment)) FROM lineitem"
ETL = """
    SELECT o_custkey, year(o_orderdate) AS year, count(*) AS items, sum(l_extendedprice) AS gross
    FROM lineitem JOIN orders ON l_orderkey = o_orderkey WHERE l_returnflag = 'R' GROUP BY 1, 2"""
# The queries of each workload, and its warm target as a fraction of the direct time.
WORKLOADS = {"TPC-H": (list(QUERIES.values()), 0.4), "ETL": ([ETL], 0.71), "scan": ([SCAN], 0.5)}
OVERHEAD_TARGET = 1.1
COLD_SCAN_TARGET = 1.05

SMALL_FILES = 2000
SMALL_FILES_REQUESTS_TARGET = 100
SMALL_FILES_SPEEDUP_TARGET = 3


def queries(scheme: str, names: list[str], run: Run) -> Iterator[Figure]:
    warehouse = Warehouse(run, scheme, SCALE / run.shrink)
    for name in names:
        workload, warm_target = WORKLOADS[name]
        for query in workload:
            warehouse.warm_up(query, save=query == ETL)
        rounds = [one_round(warehouse, workload) for _ in range(run.rounds)]
        yield Figure(f"{scheme}, {name}, direct", describe([modes["direct"] for modes in rounds]))
        cold_target = COLD_SCAN_TARGET if name == "scan" else OVERHEAD_TARGET
        for mode, target in {"cold": cold_target, "warm": warm_target, "cluster down": OVERHEAD_TARGET}.items():
            ratio = statistics.median(seconds(modes[mode]) / seconds(modes["direct"]) for modes in rounds)
            measured = f"{ratio:.2f}× the time; {describe([modes[mode] for modes in rounds])}"
            yield Figure(f"{scheme}, {name}, {mode}", measured, f"≤ {target}×", ratio <= target)
        if name == "TPC-H":
            fetched = max(sum(sample.traffic.down_bytes for sample in modes["warm"]) for modes in rounds) / 1e6
            yield Figure(f"{scheme}, {name}, warm, from the store", f"{fetched:.1f} MB", "no data", fetched < 0.05)


def one_round(warehouse: Warehouse, workload: list[str]) -> dict[str, list[Sample]]:
    """Runs each query in every mode. Each gets a new cluster, so that no query warms the cache for another."""
    modes: dict[str, list[Sample]] = {"direct": [], "cold": [], "warm": [], "cluster down": []}
    for query in workload:
        measure = functools.partial(warehouse.measure, query, save=query == ETL)
        with warehouse.empty_cache() as cluster:
            modes["cold"].append(measure())
            modes["warm"].append(measure())
            cluster.kill()
            modes["cluster down"].append(measure())
        # Last, so that further JIT compilation favours the baseline.
        modes["direct"].append(measure())
    if not all(sample.bytes_by_source["fetched"] for sample in modes["cold"]):
        raise AssertionError("a cold run bypassed GooseFS")
    return modes


def seconds(samples: list[Sample]) -> float:
    return sum(sample.seconds for sample in samples)


def describe(rounds: list[list[Sample]]) -> str:
    """Describes the round with the median time."""
    samples = sorted(rounds, key=seconds)[len(rounds) // 2]
    requests = sum(sample.traffic.total_requests for sample in samples)
    megabytes = sum(sample.traffic.down_bytes for sample in samples) / 1e6
    return f"{seconds(samples):.2f} s, {requests} requests, {megabytes:.1f} MB"


def small(run: Run) -> Iterator[Figure]:
    """Lists and sums a table of small files through S3A, in a namespace with an explicit freshness."""
    count = run.scaled(SMALL_FILES)
    run.bucket.put_many(small_files("table", count))
    uri = f"s3a://{run.bucket.name}"
    cluster = run.cluster(flags=["--freshness", "1h"])
    spark = run.cleanup.enter_context(spark_session(run.directory, {}))

    def measure(classes: dict[str, str]) -> Sample:
        configure(spark, connector_settings("s3a", run.remote.port) | classes, uri)
        run.remote.take_traffic()
        with counting(spark._jvm) as counted:
            elapsed, row = timed(lambda: spark.read.parquet(f"{uri}/table").groupBy().sum("value").first())
        if row[0] != ROWS_PER_FILE * sum(range(count)):
            raise AssertionError("the query returned a wrong sum")
        return Sample(elapsed, run.remote.take_traffic(), counted)

    cached = accelerated(cluster.address)
    measure(cached)
    # The baseline runs last, so that further JIT compilation favours it.
    rounds = [(measure(cached), measure(BARE)) for _ in range(run.rounds)]
    if any(warm.bytes_by_source["fallback"] or not warm.bytes_by_source["cached"] for warm, _ in rounds):
        raise AssertionError("a warm run bypassed the cache")
    name = f"s3a, {count} small files"
    yield Figure(f"{name}, direct", describe([[direct] for _, direct in rounds]))
    requests = max(warm.traffic.total_requests for warm, _ in rounds)
    limit = SMALL_FILES_REQUESTS_TARGET
    yield Figure(f"{name}, warm, store requests", str(requests), f"< {limit}", requests < limit)
    speedup = statistics.median(direct.seconds / warm.seconds for warm, direct in rounds)
    measured = f"{speedup:.1f}× faster; {describe([[warm] for warm, _ in rounds])}"
    yield Figure(f"{name}, warm", measured, f"≥ {SMALL_FILES_SPEEDUP_TARGET}×", speedup >= SMALL_FILES_SPEEDUP_TARGET)


def memory(run: Run) -> Iterator[Figure]:
    """Measures the JVM's growth outside its heap, which has a fixed size and is resident from the start."""
    streams = run.scaled(1000)
    data = random.Random(0).randbytes(16 * MIB)
    run.bucket.put("file", data)
    settings = connector_settings("s3a", run.bucket.server.port)
    uri = f"s3a://{run.bucket.name}"
    options = ["-Xms1g", "-Xmx1g", "-XX:+AlwaysPreTouch", "-XX:+UseSerialGC"]
    for transport in ("local", "TCP"):
        socket = run.directory / transport
        cluster = run.cluster({"goosefs.worker.data.server.domain.socket.address": socket})
        if transport == "TCP":
            socket.unlink()  # Prevents short-circuit reads.
        with contextlib.closing(Jvm(run.directory, ["s3a"], options)) as jvm:
            Job(jvm, uri, settings).read("file")
            before = anonymous_bytes([jvm.process.pid])
            job = Job(jvm, uri, settings | accelerated(cluster.address))
            job.read("file")
            with counting(jvm.java) as counted:
                opened = [job.fs.open(job.path("file")) for _ in range(streams)]
                for stream in opened:
                    if jvm.java.Reads.crc32(stream, 2 * MIB) != zlib.crc32(data[: 2 * MIB]):
                        raise AssertionError("a stream returned wrong bytes")
            grown = (anonymous_bytes([jvm.process.pid]) - before) / MIB
        if counted["fallback"]:
            raise AssertionError("a stream bypassed GooseFS")
        yield Figure(
            f"native memory, {streams} open streams, {transport}", f"{grown:.0f} MiB", "< 256 MiB", grown < 256
        )


if __name__ == "__main__":
    cosn = functools.partial(queries, "cosn", list(WORKLOADS))
    s3a = functools.partial(queries, "s3a", ["scan"])
    harness.main({"cosn": cosn, "s3a": s3a, "small-files": small, "memory": memory})
