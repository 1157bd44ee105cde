"""Reads one version of an object: from the cache while that works, and otherwise from the store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import s3fs.core

from .._acceleration import cache_bytes, store_bytes
from .._process import PerProcess
from .._reader import BUFFER_BYTES
from .monitor import Monitor
from .mounts import Target

if TYPE_CHECKING:
    from .._cluster import Cluster
    from .._native import Object, Objects

# Each read of this length has its own deadline.
CHUNK_BYTES = 8 << 20
LINE_BYTES = 4 << 10


class CachedObject:
    def __init__(self, cluster: Cluster, target: Target, found: Object, details: dict[str, Any]) -> None:
        self.details = details
        self.size = found.size
        self.is_cached = found.is_cached
        self._cluster = cluster
        self._path = target.path
        self._etag = found.etag
        # Empty in a forked child and after a failure. Then the version is opened again.
        self._opened: PerProcess[list[Object]] = PerProcess(list)
        self._opened.get().append(found)
        self._content: bytes | None = None

    def preload(self) -> bool:
        self._content = self.read(0, self.size)
        return self._content is not None

    def read(self, start: int | None, end: int | None) -> bytes | None:
        """Returns a slice, or None if the cache cannot serve it."""
        if self._content is not None:
            return self._content[start:end]
        start, end, _ = slice(start, end).indices(self.size)
        chunks = []
        for offset in range(start, end, CHUNK_BYTES):
            chunk = self._read_chunk(offset, min(CHUNK_BYTES, end - offset))
            if chunk is None:
                return None
            cache_bytes.get().add(len(chunk))
            chunks.append(chunk)
        return b"".join(chunks)

    def download(self, path: str, callback: Any) -> bool:
        callback.set_size(self.size)
        with open(path, "wb") as file:
            for offset in range(0, self.size, CHUNK_BYTES):
                chunk = self.read(offset, offset + CHUNK_BYTES)
                if chunk is None:
                    callback.absolute_update(0)
                    return False
                callback.relative_update(file.write(chunk))
        return True

    def _read_chunk(self, offset: int, length: int) -> bytes | None:
        def read(objects: Objects) -> bytes | None:
            opened = self._opened.get()
            found = opened.pop() if opened else objects.open(self._path, current=False)
            if not found or not found.reader or (found.etag, found.size) != (self._etag, self.size):
                return None
            chunk = found.reader.read(offset, length)
            opened.append(found)
            return chunk

        monitor = Monitor.of(self._cluster)
        monitor.start()
        return monitor.attempt(read)


class S3File(s3fs.core.S3File):
    """A file that is open for reading. s3fs makes its reads from the store conditional on the ETag in `details`."""

    def __init__(self, fs: Any, path: str, source: CachedObject | None, **options: Any) -> None:
        self._source = source
        if source:
            self.details = source.details
            options["size"] = None
        super().__init__(fs, path, "rb", **options)
        self._set_read_ahead(from_cache=source is not None)

    def readuntil(self, char: bytes = b"\n", blocks: int | None = None) -> Any:
        # fsspec would read a whole block for each line.
        has_short_blocks = self._source and getattr(self.cache, "name", None) == "readahead"
        return super().readuntil(char, blocks or (LINE_BYTES if has_short_blocks else None))

    def close(self) -> None:
        self._source = None
        super().close()

    def _fetch_range(self, start: int, end: int) -> bytes:
        cached = self._source.read(start, end) if self._source else None
        self._set_read_ahead(from_cache=cached is not None)
        if cached is not None:
            return cached
        data: bytes = super()._fetch_range(start, end)
        store_bytes.get().add(len(data))
        return data

    def _set_read_ahead(self, *, from_cache: bool) -> None:
        """The native client reads ahead by itself, whereas the store needs s3fs's long requests."""
        cache = getattr(self, "cache", None)
        if cache is not None and cache.name == "readahead":
            cache.blocksize = BUFFER_BYTES if from_cache else self.blocksize
