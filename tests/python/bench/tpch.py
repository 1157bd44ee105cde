"""TPC-H tables in a remote bucket, and Spark workloads that run on them with and without GooseFS."""

import contextlib
import dataclasses
import io
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from pyarrow import parquet

import extras
from bench.harness import Run, Traffic, timed
from spark.connectors import BARE, accelerated, connector_settings, namespace_flags
from spark.cos import CosFront
from spark.gateway import counting
from spark.session import configure, spark_session
from stores.cluster import Cluster

FILES_PER_TABLE = {"lineitem": 8, "orders": 4, "customer": 1, "part": 1}

QUERIES = {
    "Q1": """
        SELECT l_returnflag, l_linestatus, sum(l_quantity), sum(l_extendedprice),
               sum(l_extendedprice * (1 - l_discount)), sum(l_extendedprice * (1 - l_discount) * (1 + l_tax)),
               avg(l_quantity), avg(l_extendedprice), avg(l_discount), count(*)
        FROM lineitem WHERE l_shipdate <= DATE '1998-12-01' - INTERVAL 90 DAYS
        GROUP BY l_returnflag, l_linestatus ORDER BY l_returnflag, l_linestatus""",
    "Q3": """
        SELECT l_orderkey, sum(l_extendedprice * (1 - l_discount)) AS revenue, o_orderdate, o_shippriority
        FROM customer, orders, lineitem
        WHERE c_mktsegment = 'BUILDING' AND c_custkey = o_custkey AND l_orderkey = o_orderkey
          AND o_orderdate < DATE '1995-03-15' AND l_shipdate > DATE '1995-03-15'
        GROUP BY l_orderkey, o_orderdate, o_shippriority ORDER BY revenue DESC, o_orderdate LIMIT 10""",
    "Q6": """
        SELECT sum(l_extendedprice * l_discount) FROM lineitem
        WHERE l_shipdate >= DATE '1994-01-01' AND l_shipdate < DATE '1995-01-01'
          AND l_discount BETWEEN 0.05 AND 0.07 AND l_quantity < 24""",
    "Q14": """
        SELECT 100.00 * sum(CASE WHEN p_type LIKE 'PROMO%' THEN l_extendedprice * (1 - l_discount) ELSE 0 END)
               / sum(l_extendedprice * (1 - l_discount))
        FROM lineitem, part
        WHERE l_partkey = p_partkey AND l_shipdate >= DATE '1995-09-01' AND l_shipdate < DATE '1995-10-01'""",
}


@dataclasses.dataclass(frozen=True)
class Sample:
    seconds: float
    traffic: Traffic
    bytes_by_source: dict[str, int]


class Warehouse:
    """One Spark session over the tables. Only the Hadoop configuration differs between direct and cached runs."""

    def __init__(self, run: Run, scheme: str, scale: float) -> None:
        self._run, self._scheme = run, scheme
        self._expected: dict[str, list[Any]] = {}
        self._outputs = 0
        self.uri = f"{scheme}://{run.bucket.name}"
        files = generate(run.directory / "tables", scale)
        run.bucket.put_many(files)
        self.table_bytes = sum(map(len, files.values()))
        port = run.bucket.server.port
        if scheme == "cosn":
            port = run.cleanup.enter_context(CosFront(port)).server_port
        self._remote = run.remote_store(port)
        self._spark = run.cleanup.enter_context(spark_session(run.directory, {}))
        self.use(None)
        for table in FILES_PER_TABLE:
            self._spark.read.parquet(f"{self.uri}/{table}").createTempView(table)

    def use(self, master: str | None) -> None:
        """Selects the GooseFS classes with this master address, or the bare connector."""
        classes = accelerated(master) if master else BARE
        configure(self._spark, connector_settings(self._scheme, self._remote.port) | classes, self.uri)

    @contextlib.contextmanager
    def empty_cache(self) -> Iterator[Cluster]:
        """Starts and selects a cluster with default settings."""
        with (
            tempfile.TemporaryDirectory(dir=self._run.directory) as directory,
            contextlib.closing(Cluster(directory)) as cluster,
        ):
            cluster.start().cli("ns", "create", "tpch", self.uri, *namespace_flags(self._scheme, self._remote.port))
            self.use(cluster.address)
            yield cluster
            self.use(None)

    def warm_up(self, query: str, save: bool = False) -> None:
        """Lets the JVM compile both read paths. The direct run provides the expected result."""
        self.measure(query, save)
        with self.empty_cache():
            self.measure(query, save)

    def measure(self, query: str, save: bool = False) -> Sample:
        """Times a query, and checks its result against its first run. `save` writes the result to the bucket."""
        self._outputs += 1
        output = f"output/{self._outputs}/"

        def execute() -> Any:
            frame = self._spark.sql(query)
            return frame.write.parquet(f"{self.uri}/{output}") if save else frame.collect()

        self._remote.take_traffic()
        with counting(self._spark._jvm) as counted:
            seconds, rows = timed(execute)
        sample = Sample(seconds, self._remote.take_traffic(), counted)
        if save:
            rows = self._stored_rows(output)
        if not rows or rows != self._expected.setdefault(query, rows):
            raise AssertionError(f"the result is empty or differs from the first run: {query}")
        return sample

    def _stored_rows(self, prefix: str) -> list[Any]:
        files = [data for key, data in self._run.bucket.contents(prefix).items() if key.endswith(".parquet")]
        return sorted(tuple(row.values()) for data in files for row in parquet.read_table(io.BytesIO(data)).to_pylist())


def generate(directory: Path, scale: float, tables: Iterable[str] = FILES_PER_TABLE) -> dict[str, bytes]:
    """Writes the tables to `directory` as Parquet, and returns the files by relative path."""
    extras.install("spark")
    generator = [f"{sys.prefix}/bin/tpchgen-cli", "parquet", "--quiet", f"--output-dir={directory}"]
    for table in tables:
        parts = FILES_PER_TABLE[table]
        subprocess.check_call([*generator, f"--scale-factor={scale}", f"--tables={table}", f"--parts={parts}"])
    return {str(file.relative_to(directory)): file.read_bytes() for file in directory.rglob("*.parquet")}
