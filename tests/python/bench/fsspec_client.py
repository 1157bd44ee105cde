"""A load generator for `Driver` that uses fsspec URLs. It runs in the environment of s3fs."""

import sys
import time
from pathlib import Path

import fsspec


def measure(operation: str, url: str, originals: Path) -> float:
    """Applies an operation to the directory `url`, whose files are those of `originals`."""
    fs, root = fsspec.url_to_fs(url)
    expected = {f"{root}/{file.name}": file.read_bytes() for file in originals.iterdir()}
    contents = {}
    began = time.perf_counter()
    match operation:
        case "open":
            for path in expected:
                with fs.open(path) as file:
                    contents[path] = file.read()
        case "cat":
            contents = fs.cat(list(expected))
        case "put":
            fs.put(str(originals), root, recursive=True)
        case "rm":
            fs.rm(f"{root}/*")
    seconds = time.perf_counter() - began
    assert operation in ("put", "rm") or contents == expected, "wrong bytes"
    return seconds


if __name__ == "__main__":
    print("ready", flush=True)
    for line in sys.stdin:
        operation, name, *_ = line.split()
        print("ok", measure(operation, f"{sys.argv[1]}/{name}", Path(sys.argv[2], name)), flush=True)
