"""A pyarrow file system that leaves listings, status, credentials and changes to pyarrow's own S3 client."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from typing import Any

import pyarrow
import pyarrow.fs

from .. import _report
from .._cache.routing import Router
from .._cache.source import look_up, open_version
from .._cache.versions import versions
from .._cluster import Cluster
from .._process import PerProcess
from .._requirements import UnsupportedError, report_unsupported
from . import shutdown
from .file import File, version_of

OLDEST = "10"

_pool_lock = PerProcess(threading.Lock)


def wrap(handler: type[Handler], store: Any, cluster: Cluster) -> Any:
    """Returns `store` itself if this release of pyarrow cannot be adapted."""
    try:
        if not hasattr(pyarrow.NativeFile, "metadata"):
            raise UnsupportedError("its files report no ETag")
        # This raises a TypeError if the interface has gained a method.
        return pyarrow.fs.PyFileSystem(handler(store, cluster))
    except (TypeError, UnsupportedError) as error:
        report_unsupported(pyarrow, OLDEST, error)
        return store


class Handler(pyarrow.fs.FileSystemHandler):
    def __init__(self, store: Any, cluster: Cluster) -> None:
        self._store = store
        self._cluster = cluster
        self._endpoint = endpoint_of(store)
        shutdown.track(self)

    def __reduce__(self) -> tuple[Any, ...]:
        return Handler, (self._store, self._cluster)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Handler) and bool(self._store.equals(other._store))

    def get_type_name(self) -> str:
        return "goosefs+s3"

    # Reads.

    def open_input_file(self, path: str) -> Any:
        with shutdown.call():
            # This sends a HEAD with the job's credentials.
            stored = self._store.open_input_file(path)
            target = Router.of(self._cluster).locate_for_reading(path, self._endpoint)
            if not target:
                return stored
            version = version_of(stored)
            if not version.etag:
                _report.note("etag", f"pyarrow reports no ETag for s3://{path}")
                return stored
            source = open_version(target, version, look_up(target))
            return pyarrow.PythonFile(File(self._store, path, stored, source), mode="r") if source else stored

    def open_input_stream(self, path: str) -> Any:
        return self.open_input_file(path)

    def normalize_path(self, path: str) -> Any:
        return self._store.normalize_path(path)

    def get_file_info(self, paths: list[str]) -> Any:
        return self._store.get_file_info(paths)

    def get_file_info_selector(self, selector: Any) -> Any:
        return self._store.get_file_info(selector)

    # Changes. They are recorded, because the process may read their paths through s3fs next.

    def open_output_stream(self, path: str, metadata: Any) -> Any:
        # The caller has already applied any compression.
        return self._store.open_output_stream(_changing(path), compression=None, metadata=metadata)

    def open_append_stream(self, path: str, metadata: Any) -> Any:
        return self._store.open_append_stream(_changing(path), compression=None, metadata=metadata)

    def create_dir(self, path: str, recursive: bool) -> None:
        self._store.create_dir(path, recursive=recursive)

    def delete_dir(self, path: str) -> None:
        self._store.delete_dir(_changing(path))

    def delete_dir_contents(self, path: str, missing_dir_ok: bool = False) -> None:
        with _extra_io_thread():
            self._store.delete_dir_contents(_changing(path), missing_dir_ok=missing_dir_ok)

    def delete_root_dir_contents(self) -> None:
        self._store.delete_dir_contents("", accept_root_dir=True)

    def delete_file(self, path: str) -> None:
        self._store.delete_file(_changing(path))

    def move(self, source: str, target: str) -> None:
        self._store.move(_changing(source), _changing(target))

    def copy_file(self, source: str, target: str) -> None:
        self._store.copy_file(source, _changing(target))


@contextlib.contextmanager
def _extra_io_thread() -> Iterator[None]:
    """Surrounds a call that waits for Arrow's I/O pool. `write_dataset` makes it on every thread of that pool."""
    _resize_io_pool(1)
    try:
        yield
    finally:
        _resize_io_pool(-1)


def _resize_io_pool(change: int) -> None:
    with _pool_lock.get():
        pyarrow.set_io_thread_count(max(pyarrow.io_thread_count() + change, 1))


def _changing(path: str) -> str:
    versions.record_change(path.rstrip("/"))
    return path


def endpoint_of(store: Any) -> str | None:
    """Returns the endpoint, which only chooses among namespaces on buckets of one name."""
    # pyarrow shows its options nowhere else.
    match store.__reduce__():
        case (_, ({"endpoint_override": str(endpoint)},)):
            return endpoint or "s3.amazonaws.com"
    return None
