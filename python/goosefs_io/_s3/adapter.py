"""Installs the subclass of s3fs, if this release of s3fs has everything that the subclass uses."""

import inspect
import os

import fsspec
import s3fs.core

from .._acceleration import exported_cluster
from .._requirements import UnsupportedError, report_unsupported, require_functions

OLDEST = "2024.12.0"
FILE_SYSTEM_METHODS = {
    "_call_s3": ["method"],
    "_cat_file": ["path", "version_id", "start", "end"],
    "_cat_ranges": [],
    "_exists": ["path"],
    "_get_file": ["rpath", "lpath", "callback", "version_id"],
    "_info": ["path", "refresh"],
    "_isfile": ["path"],
    "_iterdir": [],
    "_open": ["path", "mode"],
    "_size": ["path"],
    "connect": [],
    "set_session": [],
}
FILE_SYSTEM_ATTRIBUTES = [
    "_pid",
    "_s3",
    "default_block_size",
    "default_cache_type",
    "default_fill_cache",
    "dircache",
    "req_kw",
    "s3_additional_kwargs",
    "version_aware",
]
# The parameters that `_open` passes to the file.
FILE_OPTIONS = [
    "block_size",
    "version_id",
    "fill_cache",
    "autocommit",
    "cache_type",
    "requester_pays",
    "cache_options",
    "size",
]
FILE_METHODS = {"__init__": ["path", "mode", *FILE_OPTIONS], "_fetch_range": ["start", "end"], "readuntil": ["blocks"]}


def install() -> None:
    try:
        _check()
        from .filesystem import S3FileSystem
    except (AttributeError, ImportError, TypeError, UnsupportedError) as error:
        report_unsupported(s3fs, OLDEST, error)
        return
    S3FileSystem.cluster = exported_cluster()
    s3fs.S3FileSystem = S3FileSystem
    for protocol in S3FileSystem.protocol:
        fsspec.register_implementation(protocol, S3FileSystem, clobber=True)
    if not hasattr(fsspec.asyn, "reset_after_fork") and hasattr(fsspec.asyn, "reset_lock"):
        # In these releases, a forked child would wait forever for its parent's event loop.
        os.register_at_fork(after_in_child=fsspec.asyn.reset_lock)


def _check() -> None:
    original = s3fs.core.S3FileSystem
    require_functions(original, FILE_SYSTEM_METHODS)
    require_functions(s3fs.core.S3File, FILE_METHODS)
    # The subclass would take any other option of `open` for a parameter of the store's requests.
    known = {"self", "path", "mode", "acl", "kwargs", *FILE_OPTIONS}
    if unknown := inspect.signature(original._open).parameters.keys() - known:
        raise UnsupportedError(f"its _open has the unknown parameter {min(unknown)}")
    # An asynchronous instance starts no thread and makes no connection.
    instance = original(asynchronous=True, skip_instance_cache=True)
    if missing := [name for name in FILE_SYSTEM_ATTRIBUTES if not hasattr(instance, name)]:
        raise UnsupportedError(f"it has no {missing[0]}")
