"""The bytes that were written to one open file, and the ways to publish them."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import posixpath
import secrets
import time
from typing import TYPE_CHECKING

from . import _cancellation

if TYPE_CHECKING:
    from ._native import Session, Writer

CHUNK_BYTES = 1 << 20
# TensorBoard opens its log again for each event. This soon after an append, only the commit checks the store.
RECENT_SECONDS = 1.0
RECENT_APPENDS_MAX = 1000
# Leaves space for the prefix and suffixes of a hidden name within the limit of 255 bytes.
HIDDEN_NAME_BYTES_MAX = 230

_append_times: dict[str, float] = {}


class Upload:
    """Dropping it discards the data. It is not thread-safe."""

    def __init__(self, session: Session, path: str, mode: str, umask: int, headers: dict[str, str]) -> None:
        self.path = path
        self.mode = mode
        self._session = session
        self._umask = umask
        self._headers = headers
        self._buffer = bytearray()
        self._length = 0
        self._sent_length = 0
        self._flushed_length = 0
        self.has_failed = False
        # Set once the spool has given up its copy of the data.
        self.why_no_copy: str | None = None
        self._is_base_checked = time.monotonic() > _append_times.get(path, 0) + RECENT_SECONDS
        if mode == "ab":
            self._writer = self._begin_append(current=self._is_base_checked)
        else:
            self._writer = self._create(path, exclusive=mode == "xb")
        self.start = self._writer.start()

    @property
    def was_flushed(self) -> bool:
        return self._flushed_length > 0

    def write(self, source: memoryview) -> None:
        self._check_intact()
        self.has_failed = True
        for start in range(0, len(source), CHUNK_BYTES):
            self._buffer += source[start : start + CHUNK_BYTES]
            if len(self._buffer) >= CHUNK_BYTES:
                self._send()
        self._length += len(source)
        self.has_failed = False

    def keep_copy_if_replacing(self) -> bool:
        """Lifts the limit on the copy of a replacement, which `commit_without_replacing` needs. Returns if it did."""
        try:
            self._session.info(self.path)
        except FileNotFoundError:
            return False
        except OSError:
            # The file may exist, and the write can outlast an outage.
            pass
        self._writer.keep_copy()
        return True

    def flush(self) -> None:
        """Marks the data so far for `commit_flushed`."""
        if not self.has_failed:
            self.has_failed = True
            self._send()
            self._flushed_length = self._length
            self.has_failed = False

    def commit(self) -> None:
        self._check_intact()
        self._send()
        if self.mode == "ab":
            self._commit_append(self._writer, self._length)
        else:
            self._writer.commit()

    def commit_flushed(self) -> None:
        """Publishes the flushed part of an append. Without a copy in the spool, that takes the rest with it."""
        if self._has_copy(self._flushed_length):
            self._commit_append(self._fill(self._begin_append(), self._flushed_length), self._flushed_length)
        else:
            self.commit()

    def commit_without_replacing(self) -> str:
        """Publishes the data, under a hidden name if its own is taken. Returns the path."""
        if self.mode == "ab":
            self.commit()
            return self.path
        self._check_intact()
        has_copy = self._has_copy(self._sent_length)
        with contextlib.suppress(FileExistsError):
            exclusive = self._create(self.path, exclusive=True)
            if has_copy:
                self._commit_copy(exclusive)
            else:
                self.commit()
            return self.path
        if not has_copy:
            raise OSError(
                errno.EFBIG,
                "the old file stays, and the new data did not fit into the spool. "
                'Close the file, use a `with` block, or set the option on_unclosed="publish"',
            )
        hidden = self._commit_hidden()
        # If the group cannot be given away, the file stays private.
        with contextlib.suppress(PermissionError, FileNotFoundError):
            self._session.copy_rights(self.path, hidden)
        return hidden

    def _commit_hidden(self) -> str:
        """Saves the data in a private file, and returns its path. An earlier one stays until this one is complete."""
        hidden = _hidden_path(self.path)
        with contextlib.suppress(FileExistsError):
            self._commit_copy(self._create(hidden, exclusive=True, mode=0o600))
            return hidden
        # An overwritten file would keep its owner and mode.
        temporary = f"{hidden}.{secrets.token_hex(4)}"
        self._commit_copy(self._create(temporary, exclusive=True, mode=0o600))
        try:
            self._session.rename(temporary, hidden)
        except OSError:
            return temporary
        return hidden

    def _commit_copy(self, target: Writer) -> None:
        self._fill(target, self._sent_length)
        if self._buffer:
            target.write(bytes(self._buffer))
        target.commit()

    def _commit_append(self, writer: Writer, length: int) -> None:
        try:
            writer.commit()
        except OSError as error:
            was_base_outdated = not self._is_base_checked and error.errno in (errno.ENOENT, errno.ESTALE)
            if not ((error.errno == errno.EEXIST or was_base_outdated) and self._has_copy(length)):
                raise
            self._fill(self._begin_append(), length).commit()
        if len(_append_times) >= RECENT_APPENDS_MAX:
            _append_times.clear()
        _append_times[self.path] = time.monotonic()

    def _begin_append(self, current: bool = True) -> Writer:
        with contextlib.suppress(FileNotFoundError):
            return self._session.append(self.path, current, self._headers)
        with contextlib.suppress(FileExistsError):
            return self._create(self.path, exclusive=True)
        return self._session.append(self.path, True, self._headers)

    def _create(self, path: str, *, exclusive: bool, mode: int = 0o666) -> Writer:
        return self._session.create(path, mode, self._umask, exclusive, self._headers)

    def _has_copy(self, length: int) -> bool:
        return length == 0 or self._writer.spooled(length - 1, length) is not None

    def _fill(self, target: Writer, length: int) -> Writer:
        """Sends the first `length` bytes again, from the spool."""
        for start in range(0, length, CHUNK_BYTES):
            chunk = self._writer.spooled(start, min(start + CHUNK_BYTES, length))
            assert chunk is not None, "the caller has checked that there is a copy"
            target.write(chunk)
        return target

    def _send(self) -> None:
        _cancellation.check()
        if self._buffer:
            self.why_no_copy = self._writer.write(bytes(self._buffer))
            self._sent_length += len(self._buffer)
            self._buffer.clear()

    def _check_intact(self) -> None:
        if self.has_failed:
            raise OSError(errno.EIO, f"cannot write {self.path}: an earlier write has failed; open it again")


def _hidden_path(path: str) -> str:
    directory, name = posixpath.split(path)
    if len(name.encode()) > HIDDEN_NAME_BYTES_MAX:
        name = hashlib.sha256(name.encode()).hexdigest()
    return posixpath.join(directory, f".{name}.unclosed")
