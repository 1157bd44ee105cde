"""Lets an asyncio task cancel the blocking call that a thread runs for it."""

import threading
from concurrent.futures import CancelledError
from contextvars import ContextVar

requested: ContextVar[threading.Event] = ContextVar("goosefs_io_cancellation")


def check() -> None:
    """Raises if the current call has been cancelled. The native library calls this while it waits."""
    event = requested.get(None)
    if event and event.is_set():
        raise CancelledError
