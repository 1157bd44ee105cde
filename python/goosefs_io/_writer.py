"""Files that are open for writing, and the decision whether their end publishes them."""

from __future__ import annotations

import errno
import io
import os
import threading
import warnings
from typing import IO, TYPE_CHECKING, Literal

from ._circumstances import Circumstances, Outcome, outcome_of
from ._finalisers import OnRelease, close_at_exit
from ._upload import CHUNK_BYTES, Upload

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

OnUnclosed = Literal["keep", "publish", "discard"]


class DiscardedFileWarning(RuntimeWarning):
    """A file was not published under its name, or will not be, because its writer did not finish it."""


class WritableFile(io.BufferedIOBase):
    """A file that becomes visible as a whole, at `close` or `commit`. `flush` publishes nothing."""

    def __init__(self, upload: Upload, on_unclosed: OnUnclosed, *, autocommit: bool) -> None:
        self.path = upload.path
        self.mode = upload.mode
        self._state = _State(upload, on_unclosed if autocommit else "discard")
        self._autocommit = autocommit
        self._may_need_copy = autocommit and on_unclosed == "keep" and self.mode == "wb"
        self._needs_copy = False
        self._position = upload.start
        self._is_committed = False
        # The thread that has entered a `with` block for this file.
        self._block_thread: threading.Thread | None = None
        self._is_wrapper_dying = False
        close_at_exit(self)

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position

    def write(self, data: ReadableBuffer, /) -> int:
        if self.closed:
            raise ValueError(f"{self.path} is closed")
        with memoryview(data) as view:
            if view.nbytes:
                self._check_process()
                with self._state.lock, memoryview(view if view.c_contiguous else view.tobytes()).cast("B") as source:
                    upload = self._live_upload()
                    fills_first_chunk = self._position < CHUNK_BYTES <= self._position + len(source)
                    if fills_first_chunk and self._may_need_copy and not self._block_thread:
                        self._needs_copy = upload.keep_copy_if_replacing()
                    upload.write(source)
                    self._position += len(source)
                    if self._needs_copy and upload.why_no_copy and not self._block_thread:
                        self._warn_of_lost_copy(upload.why_no_copy)
            return view.nbytes

    def flush(self) -> None:
        """In mode `a`, makes the data so far outlast an exception."""
        super().flush()
        state = self._state
        if self.mode == "ab" and self._autocommit and state.is_own():
            with state.lock:
                # Wrappers also flush when an exception closes them. That alone does not keep the data.
                has_failed = state.opened.new_exception() is not None or state.opened.is_dying()
                if state.upload and (state.upload.was_flushed or not (has_failed or self._is_wrapper_dying)):
                    state.upload.flush()

    def close(self) -> None:
        """Publishes the file, unless an exception, a finaliser or the interpreter's exit has led to this call."""
        if self._is_wrapper_dying:
            # The program may still hold this file. If it does not, the file's own finaliser follows.
            self._is_wrapper_dying = False
        elif not self.closed:
            outcome = self._state.opened.outcome_of_close()
            if outcome is not Outcome.UNKNOWN or not (self._block_thread and self._block_thread.is_alive()):
                self._end(outcome, warns=True)
            elif self._block_thread.daemon and not threading.main_thread().is_alive():
                # The program ends in the middle of the block.
                self._end(Outcome.FAILURE, warns=True)

    def commit(self) -> None:
        """Publishes and closes the file, whatever the circumstances."""
        self._check_process()
        with self._state.lock:
            if self._is_committed:
                return
            try:
                upload = self._live_upload()
                if upload.has_failed:
                    self._state.abandon(Outcome.FAILURE, warns=False)
                upload.commit()
                self._is_committed = True
            finally:
                self.discard()

    def discard(self) -> None:
        """Closes the file without publishing it. Does not block."""
        self._state.upload = None
        super().close()

    def __enter__(self) -> WritableFile:
        self._block_thread = threading.current_thread()
        return super().__enter__()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, *_: object) -> None:
        outcome = outcome_of(error)
        if not self.closed or outcome is Outcome.FAILURE:
            self._end(outcome, warns=False)

    def __del__(self) -> None:
        # In a reference cycle, the finalisers of wrappers may follow this one. Attributes are released after them all.
        if self._state.upload:
            self._last = OnRelease(self._state.finalise)

    def _dealloc_warn(self, wrapper: object) -> None:
        """Receives the notice that the wrappers of the `io` module give when they are finalised."""
        self._is_wrapper_dying = True

    def _end(self, outcome: Outcome, *, warns: bool) -> None:
        if outcome is not Outcome.SUCCESS or not self._state.is_own():
            try:
                self._state.abandon(outcome, warns=warns)
            finally:
                self.discard()
        elif self._autocommit:
            self.commit()
        else:
            super().close()

    def _warn_of_lost_copy(self, reason: str) -> None:
        """Warns once, while the user can still stop a long save that would be in vain."""
        self._needs_copy = False
        warnings.warn(
            f"{self.path} will be discarded unless it is closed, because it did not fit into the spool: {reason}. "
            'Close the file, use a `with` block, or set the option on_unclosed="publish"',
            DiscardedFileWarning,
            stacklevel=3,
        )

    def _live_upload(self) -> Upload:
        if self._state.upload is None:
            raise OSError(errno.EIO, f"cannot write {self.path}: the write has failed or was discarded; open it again")
        return self._state.upload

    def _check_process(self) -> None:
        if not self._state.is_own():
            raise OSError(errno.EBADF, f"cannot write {self.path}: it was opened before a fork, by another process")


class _State:
    """The part of a file that outlives its finaliser."""

    def __init__(self, upload: Upload, on_unclosed: OnUnclosed) -> None:
        self.upload: Upload | None = upload
        self.lock = threading.RLock()
        self.opened = Circumstances()
        self._on_unclosed = on_unclosed
        self._pid = os.getpid()

    def is_own(self) -> bool:
        return self._pid == os.getpid()

    def finalise(self) -> None:
        self.abandon(self.opened.outcome_of_finaliser(), warns=True)

    def abandon(self, outcome: Outcome, *, warns: bool) -> None:
        """Ends a file that may be incomplete. It only warns, because an error would hide the program's own."""
        upload = self.upload
        self.upload = None
        if not upload or not self.is_own():
            return
        try:
            with self.lock:
                problem = self._salvage(upload, outcome)
            if outcome is Outcome.FAILURE and not warns:
                return
        except OSError as error:
            problem = f"was not closed, and could not be saved: {error}"
        if problem:
            warnings.warn(f"{upload.path} {problem}", DiscardedFileWarning, stacklevel=4)

    def _salvage(self, upload: Upload, outcome: Outcome) -> str | None:
        """Publishes as much as the rules allow. Returns the text of a warning."""
        if outcome is Outcome.FAILURE or upload.has_failed or self.opened.is_dying():
            if not upload.was_flushed:
                return "was discarded, because its writer failed or was interrupted; call commit() to keep such a file"
            upload.commit_flushed()
        elif self._on_unclosed == "discard":
            return "was discarded, because it was not closed; close it, or use a `with` block"
        elif self._on_unclosed == "publish":
            upload.commit()
        elif (path := upload.commit_without_replacing()) != upload.path:
            return (
                f"keeps its old content, because the new file was not closed. The new data is in {path}. "
                'Close the file, use a `with` block, or set the option on_unclosed="publish"'
            )
        return None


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
