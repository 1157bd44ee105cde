"""The rows that the tests write, and a reader that involves neither Spark nor GooseFS."""

import io

from pyarrow import parquet

ROWS = [(1, "mon"), (2, "mon"), (3, "tue")]
MORE = [(4, "tue"), (5, "wed")]


def select(rows):
    return f"SELECT * FROM VALUES {', '.join(map(repr, rows))} AS source(id, day)"


def stored_ids(bucket, prefix):
    """Returns the sorted ids in all Parquet files below `prefix`, read directly from the bucket."""
    files = [data for key, data in bucket.contents(prefix).items() if key.endswith(".parquet")]
    return sorted(number for data in files for number in parquet.read_table(io.BytesIO(data))["id"].to_pylist())
