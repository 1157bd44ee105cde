"""Runs in an engine's own environment. It executes the manual's lines, and then the calls that it reads as JSON lines.

The engine's name is the argument. The first line of input has the manual's block that connects to the bucket.
"""

import contextlib
import functools
import io
import json
import os
import sys
import time
from collections.abc import Iterable, Sequence
from typing import Any

Rows = Iterable[Sequence[Any]]


class Driver:
    """`names` holds the variables of the manual's blocks. A location is an `s3://` URI or a local path."""

    def __init__(self, connection_block: str) -> None:
        self.names: dict[str, Any] = {}
        exec(connection_block, self.names)

    def execute(self, block: str) -> str:
        """Returns the output of a block."""
        with contextlib.redirect_stdout(io.StringIO()) as output:
            exec(block, self.names)
        return output.getvalue().strip()


class TableDriver(Driver):
    def query(self, sql: str, location: str) -> list[list[str | float]]:
        """Runs a statement on the table `t`, which has the Parquet files at a location."""
        return [
            [value if isinstance(value, str) else float(value) for value in row] for row in self.rows(sql, location)
        ]

    def rows(self, sql: str, location: str) -> Rows:
        raise NotImplementedError

    def partition(self, source: str, directory: str) -> None:
        """Copies a table into one directory for each value of its column `day`."""
        raise NotImplementedError


class Polars(TableDriver):
    def rows(self, sql: str, location: str) -> Any:
        return self.names["polars"].SQLContext(t=self._scan(location)).execute(sql).collect().rows()

    def partition(self, source: str, directory: str) -> None:
        target = self.names["polars"].PartitionBy(directory, key="day")
        self._scan(source).sink_parquet(target, storage_options=self.names["options"])

    def _scan(self, location: str) -> Any:
        options = self.names["options"] if location.startswith("s3://") else None
        return self.names["polars"].scan_parquet(location, storage_options=options)


class DuckDB(TableDriver):
    def __init__(self, connection_block: str) -> None:
        import duckdb

        # Nothing is downloaded. The only extension is conda-forge's, which cannot sign its builds.
        config = {
            "autoinstall_known_extensions": False,
            "extension_directory": f"{sys.prefix}/duckdb/extensions",
            "allow_unsigned_extensions": True,
        }
        duckdb.connect = functools.partial(duckdb.connect, config=config)
        super().__init__(connection_block)

    def rows(self, sql: str, location: str) -> Any:
        return self.names["connection"].execute(f"WITH t AS (FROM '{location}') {sql}").fetchall()

    def partition(self, source: str, directory: str) -> None:
        self.names["connection"].execute(f"COPY (FROM '{source}') TO '{directory}' (FORMAT parquet, PARTITION_BY day)")


class ClickHouse(TableDriver):
    def rows(self, sql: str, location: str) -> Any:
        result = self.names["chdb"].query(sql.replace("FROM t", f"FROM {self._table(location)}"), "JSONCompact")
        return json.loads(result.bytes())["data"]

    def partition(self, source: str, directory: str) -> None:
        target = self._table(directory + "/day={_partition_id}/0.parquet")
        self.names["chdb"].query(f"INSERT INTO FUNCTION {target} PARTITION BY day SELECT * FROM {self._table(source)}")

    def _table(self, location: str) -> str:
        if not location.startswith("s3://"):
            return f"file('{location}')"
        return f"s3('{self.names['bucket']}/{location.split('/', 3)[3]}', {self.names['keys']})"


class DataFusion(TableDriver):
    def rows(self, sql: str, location: str) -> Rows:
        self._register(location)
        return zip(*self.names["context"].sql(sql).to_pydict().values(), strict=True)

    def partition(self, source: str, directory: str) -> None:
        self._register(source)
        self.names["context"].sql(f"COPY t TO '{directory}/' STORED AS PARQUET PARTITIONED BY (day)").collect()

    def _register(self, location: str) -> None:
        self.names["context"].deregister_table("t")
        self.names["context"].register_parquet("t", location.removesuffix("*.parquet"))


class Daft(TableDriver):
    def rows(self, sql: str, location: str) -> Rows:
        daft = self.names["daft"]
        return zip(*daft.sql(sql, t=daft.read_parquet(location)).to_pydict().values(), strict=True)

    def partition(self, source: str, directory: str) -> None:
        self.names["daft"].read_parquet(source).write_parquet(directory, partition_cols=["day"])


class TensorStore(Driver):
    def fill(self, side: int, value: int) -> None:
        """Sets a square at the origin of an array that has 16 chunks of 4 by 4 values."""
        tensorstore = self.names["tensorstore"]
        spec = {"driver": "zarr3", "kvstore": self.names["store"] | {"path": "array/"}}
        layout = tensorstore.ChunkLayout(chunk_shape=[4, 4])
        options = {"dtype": tensorstore.int32, "shape": [16, 16], "chunk_layout": layout}
        tensorstore.open(spec, open=True, create=True, **options).result()[:side, :side].write(value).result()


DRIVERS = {driver.__name__: driver for driver in (Polars, DuckDB, ClickHouse, DataFusion, Daft, TensorStore)}


def main(name: str) -> None:
    # Engines print progress, also from native code.
    responses = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)
    driver = DRIVERS[name](json.loads(sys.stdin.readline()))
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        start = time.perf_counter()
        result = getattr(driver, method)(*arguments)
        print(json.dumps({"result": result, "seconds": time.perf_counter() - start}), file=responses, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
