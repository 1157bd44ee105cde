"""Two TPC-H queries on warm data, in one Spark session that all systems share.

Spark's JVM keeps compiling for many runs. That slows all systems alike, because they take turns in it.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import extras
from bench import tpch
from bench.harness import Run, timed
from bench.peers.system import Client, new_path
from bench.peers.warm_up import KEEP_COMPILER_THREADS, Compilers
from bench.peers.workloads import Sampler
from spark.session import spark_session
from stores import jvm

SCALE = 0.2
TABLES = ["lineitem", "part"]
QUERIES = [tpch.QUERIES["Q6"], tpch.QUERIES["Q14"]]
WARM_UP_RUNS = 2


def install() -> None:
    extras.install("spark")
    jvm.jar()
    jvm.classpath("cosn", "s3a", "spark-cloud")


def prepare(run: Run, clients: list[Client]) -> Callable[[Client], Sampler]:
    generated = tpch.generate(run.directory / "tables", SCALE / run.shrink)
    files = {name: data for name, data in generated.items() if name.partition("/")[0] in TABLES}
    settings = {f"spark.hadoop.{key}": value for it in clients for key, value in it.system.hadoop()[1].items()}
    spark = run.cleanup.enter_context(spark_session(run.directory, settings, [KEEP_COMPILER_THREADS]))
    spark_pid = spark.sparkContext._gateway.proc.pid

    def execute(uri: str) -> list[Any]:
        try:
            for table in TABLES:
                spark.read.parquet(f"{uri}/{table}").createOrReplaceTempView(table)
            return [spark.sql(query).collect() for query in QUERIES]
        except Exception as error:
            # Py4J can describe an error only while the JVM runs.
            raise RuntimeError(f"the queries on {uri} failed: {error}") from None

    expected = execute((run.directory / "tables").as_uri())

    def sampler(client: Client) -> Sampler:
        system, path = client.system, new_path()
        for name, data in files.items():
            system.put(f"{path}/{name}", data)
        system.refresh(path)
        if client.mount:
            # Some peers cache a file only when all of it is read.
            assert all(Path(f"{client.mount}{path}/{name}").read_bytes() == data for name, data in files.items())

        def work() -> float:
            seconds, rows = timed(lambda: execute(system.hadoop()[0] + path))
            if rows != expected:
                raise AssertionError(f"the queries on {system.name} returned {rows} instead of {expected}")
            return seconds

        with Compilers([*client.servers, spark_pid]).preferred():
            for _ in range(run.scaled(WARM_UP_RUNS)):
                work()
        return lambda: client.measure(work, clients=[spark_pid])

    return sampler
