"""Files that are open for writing, and the decision whether closing one publishes it.

Wrappers such as `io.TextIOWrapper`, `fsspec.open` and `ParquetWriter` call `close` after an exception and from their
finalisers, without saying so. `close` therefore compares its circumstances with those of the open.
"""

from __future__ import annotations

import errno
import inspect
import io
import os
import sys
import threading
import warnings
import weakref
from typing import IO, TYPE_CHECKING

from . import _cancellation

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

    from ._native import Writer

CHUNK_BYTES = 1 << 20


class DiscardedFileWarning(RuntimeWarning):
    """A file was not published, because its writer did not finish it."""


class WritableFile(io.BufferedIOBase):
    """A file that becomes visible as a whole, at `close` or `commit`. `flush` publishes nothing."""

    def __init__(self, path: str, mode: str, writer: Writer, *, autocommit: bool) -> None:
        self.path = path
        self.mode = mode
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._writer: Writer | None = writer
        self._autocommit = autocommit
        self._buffer = bytearray()
        self._position = writer.start()
        self._is_committed = False
        self._is_abandoned = False
        self._exception_at_open = sys.exception()
        self._was_opened_in_cleanup = _is_cleanup()

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position

    def write(self, data: ReadableBuffer, /) -> int:
        if self.closed:
            raise ValueError(f"{self.path} is closed")
        with memoryview(data) as view:
            if view.nbytes and not self._is_abandoned:
                self._check_process()
                with self._lock, memoryview(view if view.c_contiguous else view.tobytes()).cast("B") as source:
                    self._append(source)
            return view.nbytes

    def close(self) -> None:
        """Publishes the file, unless an exception, a finaliser or the interpreter's exit has led to this call."""
        if self.closed:
            return
        error = sys.exception()
        if error is not None and error is not self._exception_at_open:
            self._abandon(f"it was closed during {type(error).__name__}; call commit() to keep it")
        elif self._is_abandoned or (not self._was_opened_in_cleanup and _is_cleanup()):
            self._abandon("a finaliser or exit handler closed it; close it earlier, or call commit()")
        else:
            self._finish()

    def commit(self) -> None:
        """Publishes and closes the file, whatever the circumstances."""
        self._check_process()
        with self._lock:
            if self._is_committed:
                return
            try:
                self._send()
                self._live_writer().commit()
                self._is_committed = True
            finally:
                self.discard()

    def discard(self) -> None:
        """Closes the file without publishing it. Does not block."""
        self._writer = None
        self._buffer = bytearray()
        self._exception_at_open = None
        super().close()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            self.discard()
        elif not self.closed:
            self._finish()

    def __del__(self) -> None:
        self._abandon("it was not closed")

    def _dealloc_warn(self, wrapper: object) -> None:
        """Receives the notice that the wrappers of the `io` module give when they are finalised."""
        self._is_abandoned = True

    def _finish(self) -> None:
        if self._pid != os.getpid():
            self.discard()
        elif self._autocommit:
            self.commit()
        else:
            super().close()

    def _abandon(self, reason: str) -> None:
        is_lost = self._writer is not None and self._pid == os.getpid()
        self.discard()
        if is_lost:
            warnings.warn(f"{self.path} was discarded, because {reason}", DiscardedFileWarning, stacklevel=3)

    def _append(self, source: memoryview) -> None:
        self._live_writer()
        try:
            for start in range(0, len(source), CHUNK_BYTES):
                self._buffer += source[start : start + CHUNK_BYTES]
                if len(self._buffer) >= CHUNK_BYTES:
                    self._send()
            self._position += len(source)
        except BaseException:
            # The file stays open, so that its close reports the loss.
            self._writer = None
            raise

    def _send(self) -> None:
        _cancellation.check()
        if self._buffer:
            self._live_writer().write(bytes(self._buffer))
            self._buffer.clear()

    def _live_writer(self) -> Writer:
        if self._writer is None:
            raise OSError(errno.EIO, f"cannot write {self.path}: the write has failed or was discarded; open it again")
        return self._writer

    def _check_process(self) -> None:
        if self._pid != os.getpid():
            raise OSError(errno.EBADF, f"cannot write {self.path}: it was opened before a fork, by another process")


class CompressedFile(io.BufferedIOBase):
    """Closes a file together with its compressor. fsspec leaves that to the file's finaliser."""

    def __init__(self, compressor: IO[bytes], file: WritableFile) -> None:
        self._compressor = compressor
        self._file = file

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._compressor.tell()

    def write(self, data: ReadableBuffer, /) -> int:
        return self._compressor.write(data)

    def close(self) -> None:
        super().close()
        try:
            self._compressor.close()
        finally:
            self._file.close()

    def _dealloc_warn(self, wrapper: object) -> None:
        self._file._dealloc_warn(wrapper)


def _is_cleanup() -> bool:
    """Returns whether this thread is running a finaliser or an exit handler."""
    main = threading.main_thread()
    if sys.is_finalizing() or (threading.get_ident() == main.ident and not main.is_alive()):
        return True
    frame = inspect.currentframe()
    while frame:
        if frame.f_code.co_name == "__del__" or frame.f_code is weakref.finalize.__call__.__code__:
            return True
        # The finaliser of IOBase has no frame, but marks its object.
        owner = frame.f_locals.get("self") if frame.f_code.co_name == "close" else None
        if isinstance(owner, io.IOBase) and getattr(owner, "_finalizing", False):
            return True
        frame = frame.f_back
    return False
