"""Paths are `/dir/file` in a file system's own cluster, or `host:port/dir/file` in the cluster that a URL named.

The second form keeps the cluster for libraries that rebuild URLs from listings. Without a port it is `host:/dir/file`.
"""

import os
from typing import NamedTuple

SCHEME = "gfs://"
PathLike = str | os.PathLike[str]


class Location(NamedTuple):
    # Empty, or the masters with at least one colon.
    prefix: str
    path: str

    def __str__(self) -> str:
        return (self.prefix + self.path).rstrip("/") or "/"


def parse(name: PathLike) -> Location:
    text = os.fspath(name)
    first, *names = text.removeprefix(SCHEME).split("/")
    if first and ":" not in first:
        if text.startswith(SCHEME):
            first += ":"
        else:
            names.insert(0, first)
            first = ""
    elif text.startswith(f"{first}//") and first.endswith(":"):
        hint = ", or call goosefs_io.accelerate() and give the URL to fsspec" if first in ("s3:", "s3a:") else ""
        raise ValueError(f"{text} is not a GooseFS path; use {SCHEME}host:port/path or /path{hint}")
    return Location(first, "/" + "/".join([part for part in names if part not in ("", ".")]))
