"""Ends a blocking call when its asyncio task is cancelled, or at a deadline."""

import contextlib
import errno
import math
import threading
import time
from collections.abc import Iterator
from concurrent.futures import CancelledError
from contextvars import ContextVar

requested: ContextVar[threading.Event] = ContextVar("goosefs_io_cancellation")
_deadline = ContextVar("goosefs_io_deadline", default=math.inf)


@contextlib.contextmanager
def within(seconds: float) -> Iterator[None]:
    token = _deadline.set(time.monotonic() + seconds)
    try:
        yield
    finally:
        _deadline.reset(token)


def check() -> None:
    """Raises if the current call has been cancelled or is overdue. The native library calls this while it waits."""
    event = requested.get(None)
    if event and event.is_set():
        raise CancelledError
    if time.monotonic() > _deadline.get():
        raise TimeoutError(errno.ETIMEDOUT, "the cluster did not respond in time")
