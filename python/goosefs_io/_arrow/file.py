"""Reads one version of an object for pyarrow: from the cache while that works, and otherwise from the store."""

import errno
import os
from typing import Any

from .._acceleration import store_bytes
from .._cache.source import CachedObject, Version
from . import shutdown


class File:
    """The part of a binary file that `pyarrow.PythonFile` uses. `stored` is the same object, opened by `store`."""

    def __init__(self, store: Any, path: str, stored: Any, source: CachedObject) -> None:
        self._store = store
        self._path = path
        self._stored = stored
        self._source = source
        self._position = 0
        shutdown.track(self)

    @property
    def closed(self) -> bool:
        return bool(self._stored.closed)

    def close(self) -> None:
        self._stored.close()

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        position = offset + {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._source.size}[whence]
        # This sends no request, and raises pyarrow's own error for a position outside the file.
        self._stored.seek(position)
        self._position = position
        return position

    def read(self, length: int) -> bytes:
        with shutdown.call():
            data = self._source.read(self._position, self._position + length)
            if data is None:
                data = self._read_stored(length)
            self._position += len(data)
            return data

    def _read_stored(self, length: int) -> bytes:
        data: bytes = self._stored.read_at(length, self._position)
        store_bytes.get().add(len(data))
        # pyarrow's GET is not conditional.
        with self._store.open_input_file(self._path) as current:
            if version_of(current) != version_of(self._stored):
                raise OSError(errno.ESTALE, f"s3://{self._path} changed while it was being read; open it again")
        return data


def version_of(stored: Any) -> Version:
    """Returns the version that pyarrow saw when it opened the file. Its ETag is empty if the store sent none."""
    return Version(stored.metadata().get("ETag", b"").decode(), stored.size())
