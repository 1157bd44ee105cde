"""A load generator for `Driver` that reads tables with pandas's default settings, and compares them with local ones."""

import sys
import time
from pathlib import Path

import pandas


def measure(url: str, original: Path) -> float:
    expected = pandas.read_parquet(original)
    began = time.perf_counter()
    frame = pandas.read_parquet(url)
    seconds = time.perf_counter() - began
    assert frame.equals(expected), "wrong rows"
    return seconds


if __name__ == "__main__":
    print("ready", flush=True)
    for line in sys.stdin:
        name = line.split()[1]
        print("ok", measure(f"{sys.argv[1]}/{name}", Path(sys.argv[2], name)), flush=True)
