"""Calls for a `Process` that use the table `table` with delta-rs or Lance, at their defaults."""

import importlib

import pyarrow as pa


def append_rows(library, values):
    """Makes one commit for each value."""
    module = importlib.import_module(library)
    for value in values:
        row = pa.table({"value": [value]})
        if library == "lance":
            module.write_dataset(row, "table", mode="append")
        else:
            module.write_deltalake("table", row, mode="append")


def read_rows(library):
    module = importlib.import_module(library)
    table = module.dataset("table").to_table() if library == "lance" else module.DeltaTable("table").to_pyarrow_table()
    return sorted(table["value"].to_pylist())
