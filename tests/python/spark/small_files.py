"""A table of many small Parquet files."""

import io

import pyarrow
from pyarrow import parquet

ROWS_PER_FILE = 100


def small_file(value: int, rows: int = ROWS_PER_FILE) -> bytes:
    data = io.BytesIO()
    parquet.write_table(pyarrow.table({"value": [value] * rows}), data)
    return data.getvalue()


def small_files(directory: str, count: int) -> dict[str, bytes]:
    """Returns the objects by key. All values of a file are its number."""
    return {f"{directory}/part-{number:05}.parquet": small_file(number) for number in range(count)}
