"""Files that are open for reading. `io.BufferedReader` is no base for them, because a child would inherit its lock."""

from __future__ import annotations

import errno
import io
import operator
import os
import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from fsspec.spec import AbstractBufferedFile

from ._cluster import Cluster
from ._process import PerProcess

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

    from ._native import Reader

# Saves native calls for lines and other small reads. The native client does the read-ahead.
BUFFER_BYTES = 64 << 10


class ReadableFile(io.BufferedIOBase):
    """One version of a file. A forked or unpickled copy continues in that version, with its own position."""

    mode = "rb"

    def __init__(self, cluster: Cluster, path: str, reader: Reader) -> None:
        self.path = path
        self._cluster = cluster
        self._lock = PerProcess(threading.RLock)
        self._position = 0
        # An offset and the data there. It is one value, so that a fork cannot separate them.
        self._buffer = (0, b"")
        self._is_pinned = False
        self._is_size_known = False
        self._use(reader)

    @property
    def size(self) -> int:
        self._is_size_known = True
        return self._size

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        self._check_open()
        return self._position

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        with self._lock.get():
            self._check_open()
            position = operator.index(offset)
            if whence == os.SEEK_CUR:
                position += self._position
            elif whence == os.SEEK_END:
                position += self.size
            elif whence != os.SEEK_SET:
                raise ValueError(f"whence must be 0, 1 or 2, not {whence}")
            if position < 0:
                raise OSError(errno.EINVAL, f"cannot seek before the start of {self.path}")
            self._position = position
            return position

    def read(self, size: int | None = -1, /) -> bytes:
        length = _limit(size)
        with self._lock.get():
            self._check_open()
            if length >= BUFFER_BYTES:
                data = self._call(lambda reader: reader.read(self._position, length))
            else:
                start, buffer = self._buffered(length)
                data = buffer[start : start + length]
            self._position += len(data)
            return data

    def read1(self, size: int | None = -1, /) -> bytes:
        return self.read(BUFFER_BYTES if size is None or size < 0 else size)

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        """Fills a contiguous buffer, such as a NumPy array. Returns fewer bytes only at the end of the file."""
        with self._lock.get(), memoryview(buffer) as view:
            self._check_open()
            if view.nbytes < BUFFER_BYTES:
                return super().readinto(view)
            with view.cast("B") as target:
                count = self._call(lambda reader: reader.read_into(self._position, target))
            self._position += count
            return count

    def peek(self, size: int = 0, /) -> bytes:
        with self._lock.get():
            self._check_open()
            start, buffer = self._buffered(1)
            return buffer[start:]

    def readline(self, size: int | None = -1, /) -> bytes:
        remaining = _limit(size)
        parts = []
        with self._lock.get():
            self._check_open()
            while remaining:
                start, buffer = self._buffered(1)
                end = buffer.find(b"\n", start) + 1 or len(buffer)
                part = buffer[start : min(end, start + remaining)]
                parts.append(part)
                self._position += len(part)
                remaining -= len(part)
                if not part or part.endswith(b"\n"):
                    break
        return b"".join(parts)

    def close(self) -> None:
        super().close()
        self._readers: dict[int, Reader] = {}
        self._buffer = (0, b"")

    def __reduce__(self) -> tuple[Any, ...]:
        self._is_pinned = True
        return _restore, (self._cluster, self.path, self._record, self.tell())

    def _check_open(self) -> None:
        if self.closed:
            raise ValueError(f"{self.path} is closed")

    def _use(self, reader: Reader) -> None:
        self._record = reader.record()
        self._size = reader.size()
        self._readers = {os.getpid(): reader}

    def _buffered(self, length: int) -> tuple[int, bytes]:
        """Returns the index of the position in a buffer that holds the next `length` bytes, and that buffer."""
        offset, data = self._buffer
        if self._position < offset or min(self._position + length, self._size) > offset + len(data):
            offset = self._position
            data = self._call(lambda reader: reader.read(offset, BUFFER_BYTES))
            self._buffer = (offset, data)
        return self._position - offset, data

    def _call[T](self, read: Callable[[Reader], T]) -> T:
        session = self._cluster.session()
        while True:
            reader = self._readers.get(os.getpid())
            if reader is None:
                reader = session.reopen(self._record)
                self._use(reader)
            try:
                result = read(reader)
            except OSError as error:
                if error.errno != errno.ESTALE or not self._switch_version():
                    raise
            else:
                self._is_pinned = True
                return result

    def _switch_version(self) -> bool:
        """Follows an overwrite in the store, unless the caller has seen the old data or a different old size."""
        if self._is_pinned:
            return False
        self._is_pinned = True
        newer = self._cluster.session().open(self.path, current=True)
        if self._is_size_known and newer.size() != self._size:
            return False
        self._use(newer)
        return True


class BlockFile(AbstractBufferedFile):
    """Adapts a file to `blockcache::`, which depends on the internals of fsspec's own class."""

    def __init__(self, fs: Any, path: str, file: ReadableFile, block_size: int | None) -> None:
        self._file = file
        super().__init__(fs, path, block_size=block_size, cache_type="none", size=file.size)

    def _fetch_range(self, start: int, end: int) -> bytes:
        self._file.seek(start)
        return self._file.read(end - start)


def _limit(size: int | None) -> int:
    return sys.maxsize if size is None or size < 0 else operator.index(size)


def _restore(cluster: Cluster, path: str, record: bytes, position: int) -> ReadableFile:
    file = ReadableFile(cluster, path, cluster.session().reopen(record))
    file._is_pinned = True
    file.seek(position)
    return file
