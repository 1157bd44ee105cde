"""Reads one version of an object: from the cache while that works, and otherwise from the store."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import s3fs.core

from .._acceleration import store_bytes
from .._cache.source import CachedObject
from .._reader import BUFFER_BYTES

LINE_BYTES = 4 << 10


@dataclass(frozen=True)
class Opened:
    source: CachedObject
    # The result of `info` for that version.
    details: dict[str, Any]


class S3File(s3fs.core.S3File):
    """A file that is open for reading. s3fs makes its reads from the store conditional on the ETag in `details`."""

    def __init__(self, fs: Any, path: str, opened: Opened | None, **options: Any) -> None:
        self._source = opened.source if opened else None
        if opened:
            self.details = opened.details
            # With a size, s3fs would omit that condition.
            options["size"] = None
        super().__init__(fs, path, "rb", **options)
        self._set_read_ahead(from_cache=opened is not None)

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
        """Shortens s3fs's blocks for a large, cached file, in which the native client reads ahead by itself.

        Any other file keeps them, so that its reader has as much of a version as with s3fs when that is replaced.
        """
        cache = getattr(self, "cache", None)
        if cache is not None and cache.name == "readahead":
            is_short = from_cache and self._source and self._source.is_cached and self.size > self.blocksize
            cache.blocksize = BUFFER_BYTES if is_short else self.blocksize
