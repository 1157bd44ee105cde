"""Delta Lake tables through delta-rs and Spark. A table has the columns `id` and `day`, and is partitioned by day."""

from collections.abc import Mapping, Sequence
from typing import Any

import pyarrow

import extras
from engines.driver import Application
from engines.rows import select

Row = tuple[int, str]
SCHEMA = pyarrow.schema({"id": pyarrow.int32(), "day": pyarrow.string()})


class DeltaRs:
    """Opens the table anew for each call. `options` are delta-rs's storage options."""

    def __init__(self, uri: str, options: Mapping[str, str]) -> None:
        extras.install("deltalake")
        import deltalake

        self._library = deltalake
        self._uri = uri
        self._options = dict(options)

    def rows(self) -> list[Row]:
        query = self._library.QueryBuilder().register("t", self._open())
        result = pyarrow.table(query.execute("SELECT id, day FROM t").read_all())
        return sorted((row["id"], row["day"]) for row in result.to_pylist())

    def append(self, rows: Sequence[Row]) -> None:
        """Appends in one commit, which creates the table if it does not exist."""
        self._write(rows, "append")

    def overwrite(self, rows: Sequence[Row]) -> None:
        self._write(rows, "overwrite")

    def vacuum(self) -> None:
        """Deletes every data file that the latest version does not use."""
        self._open().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False, full=True)

    def _open(self) -> Any:
        return self._library.DeltaTable(self._uri, storage_options=self._options)

    def _write(self, rows: Sequence[Row], mode: str) -> None:
        data = pyarrow.Table.from_pylist([{"id": number, "day": day} for number, day in rows], SCHEMA)
        self._library.write_deltalake(self._uri, data, mode=mode, partition_by="day", storage_options=self._options)


class SparkDelta:
    """Uses an existing table. Spark keeps its snapshot between calls."""

    def __init__(self, spark: Application, uri: str) -> None:
        self._spark = spark
        self._table = f"delta.`{uri}`"

    def rows(self) -> list[Row]:
        return self._spark.sql(f"SELECT id, day FROM {self._table}")

    def append(self, rows: Sequence[Row]) -> None:
        self._spark.sql(f"INSERT INTO {self._table} {select(rows)}")

    def vacuum(self) -> None:
        self._spark.sql(f"VACUUM {self._table} RETAIN 0 HOURS")
