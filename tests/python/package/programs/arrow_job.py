"""Like `job`, for a program that passes the accelerated file system to pyarrow."""

import concurrent.futures
import multiprocessing
import os
import pickle
from typing import Any

import goosefs_io.arrow
import job
import pyarrow.compute
import pyarrow.dataset
import pyarrow.fs
import pyarrow.parquet

store = pyarrow.fs.S3FileSystem(
    endpoint_override=os.environ["AWS_ENDPOINT_URL"], region=os.environ["AWS_DEFAULT_REGION"]
)
fs = goosefs_io.arrow.accelerated(store)


def serve() -> None:
    job.evaluate_lines(globals() | {"pickle": pickle})


def total(path: str) -> int:
    return sum_of(pyarrow.parquet.read_table(path, filesystem=fs))


def scanned(path: str) -> int:
    return scan(pyarrow.dataset.dataset(path, filesystem=fs))


def first_row(path: str) -> Any:
    """Abandons a scan, whose threads continue to read ahead."""
    return pyarrow.dataset.dataset(path, filesystem=fs).head(1)


def replace_partitions(path: str, count: int) -> None:
    table = pyarrow.table({"n": range(count), "value": range(count)})
    options = {"partition_cols": ["n"], "basename_template": "part-{i}.parquet"}
    pyarrow.parquet.write_to_dataset(table, path, filesystem=fs, existing_data_behavior="delete_matching", **options)


def scanned_in_worker(method: str, path: str) -> int:
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
        return pool.submit(scan, pyarrow.dataset.dataset(path, filesystem=fs)).result()


def scan(dataset: Any) -> int:
    return sum_of(dataset.to_table())


def sum_of(table: Any) -> int:
    return int(pyarrow.compute.sum(table["n"]).as_py())
