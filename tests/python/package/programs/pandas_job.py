"""Like `job`, for a program that uses pandas with its default settings."""

import os
from typing import Any

import fsspec
import goosefs_io
import job
import pandas


def serve() -> None:
    goosefs_io.accelerate()
    job.evaluate_lines(globals() | {"fsspec": fsspec, "os": os})


def write(url: str, values: list[int]) -> None:
    pandas.DataFrame({"n": values}).to_parquet(url)


def numbers(url: str, **options: Any) -> list[int]:
    return sorted(pandas.read_parquet(url, **options).n.tolist())
