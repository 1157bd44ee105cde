"""Reads from the cache for `pyarrow.parquet` and `pyarrow.dataset`."""

import os

import pyarrow.fs

from ._acceleration import VARIABLE, exported_cluster
from ._arrow.handler import Handler, wrap
from ._cluster import Cluster

__all__ = ["accelerated"]


def accelerated(store: pyarrow.fs.S3FileSystem) -> pyarrow.fs.FileSystem:
    """Returns a file system that takes file content from the cache, and passes every other call to `store`.

    Each file is read at the version that `store` reports when the file is opened. The cluster is the one given to
    `accelerate`, or else the configured one.
    """
    if getattr(store, "type_name", None) != "s3":
        raise TypeError(f"cannot accelerate a {type(store).__name__}; pass a pyarrow.fs.S3FileSystem")
    return wrap(Handler, store, exported_cluster() if VARIABLE in os.environ else Cluster.of("", None))
