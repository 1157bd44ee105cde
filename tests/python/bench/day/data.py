"""The day's files, and the results that jobs must compute from them.

The columns hold random 64-bit integers. They do not compress, so the plan determines the bytes that a job needs.
"""

import dataclasses
import io
import zlib
from collections.abc import Iterable, Mapping
from typing import Any

import numpy
import pyarrow
from pyarrow import parquet

from bench.day.plan import COLUMNS, FILES_PER_PARTITION, SAMPLE_BYTES, Plan

LATE_ROWS = 64
SAMPLES_PER_DIRECTORY = 256
# `source` is the partition's number, or `late_source` of it.
SCHEMA = ", ".join(f"{name} BIGINT" for name in ["source", *COLUMNS])
TRANSFORMATION = ["source", "c0 ^ c1 AS c0", *COLUMNS[1:]]


@dataclasses.dataclass(frozen=True)
class Digest:
    """A number of rows, and the XOR of the values in each column."""

    rows: int
    columns: dict[str, int]

    @classmethod
    def of(cls, columns: Mapping[str, Any]) -> "Digest":
        xors = {name: int(numpy.bitwise_xor.reduce(numpy.asarray(columns[name]))) for name in COLUMNS}
        return cls(len(columns["source"]), xors)

    @classmethod
    def of_files(cls, files: Iterable[bytes]) -> "Digest":
        return cls.of(pyarrow.concat_tables(parquet.ParquetFile(io.BytesIO(file)).read() for file in files))

    def select(self, names: list[str]) -> "Digest":
        return Digest(self.rows, {name: self.columns[name] for name in names})


class Data:
    """Holds all files in memory, by key."""

    def __init__(self, plan: Plan) -> None:
        self.initial = {sample_key(number): sample(number, 0) for number in plan.samples}
        self.checksums = [zlib.crc32(content) for content in self.initial.values()]
        self.batches: dict[int, dict[str, bytes]] = {}
        self.late: dict[int, dict[str, bytes]] = {}
        # The table's content, by source.
        self.digests: dict[int, Digest] = {}
        for partition in range(plan.new_partitions.stop):
            columns = _columns(partition, plan.rows)
            if partition in plan.old_partitions:
                self.initial |= _files(f"table/{partition}/part", columns, FILES_PER_PARTITION)
            else:
                self.batches[partition] = _files(f"raw/{partition}/part", columns, FILES_PER_PARTITION)
                columns["c0"] = columns["c0"] ^ columns["c1"]
            self.digests[partition] = Digest.of(columns)

            late = _columns(late_source(partition), LATE_ROWS)
            self.late[partition] = _files(f"table/{partition}/late", late, 1)
            self.digests[late_source(partition)] = Digest.of(late)
        self.initial |= self.batches.pop(plan.new_partitions.start)


def late_source(partition: int) -> int:
    return 1_000_000 + partition


def sample_key(number: int) -> str:
    return f"samples/{number // SAMPLES_PER_DIRECTORY}/{number}"


def sample(number: int, version: int) -> bytes:
    return bytes(numpy.random.PCG64([1, number, version]).random_raw(SAMPLE_BYTES // 8))


def _columns(source: int, rows: int) -> dict[str, Any]:
    rng = numpy.random.PCG64([2, source])
    return {"source": numpy.full(rows, source)} | {name: rng.random_raw(rows).view("int64") for name in COLUMNS}


def _files(prefix: str, columns: dict[str, Any], count: int) -> dict[str, bytes]:
    table = pyarrow.table(columns)
    rows = len(table) // count
    files = {}
    for number in range(count):
        file = io.BytesIO()
        parquet.write_table(table.slice(number * rows, rows), file, use_dictionary=["source"])
        files[f"{prefix}-{number}.parquet"] = file.getvalue()
    return files
