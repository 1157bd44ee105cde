"""Delays the interpreter's exit until Arrow's threads have released our objects.

Those threads outlive the call that started them. One that takes the GIL during finalisation aborts the process.
"""

import atexit
import contextlib
import threading
import time
import weakref
from collections.abc import Iterator

from .._process import PerProcess

WAIT_SECONDS_MAX = 30
# Objects that remain after this long without a call belong to the program itself.
IDLE_SECONDS = 0.5
POLL_SECONDS = 0.02

_objects: PerProcess[weakref.WeakValueDictionary[int, object]] = PerProcess(weakref.WeakValueDictionary)
_calling_threads: PerProcess[set[int]] = PerProcess(set)
_last_call = 0.0
_has_tracked = False


def track(value: object) -> None:
    global _has_tracked
    _has_tracked = True
    _objects.get()[id(value)] = value


@contextlib.contextmanager
def call() -> Iterator[None]:
    """Surrounds a call from Arrow that may wait."""
    global _last_call
    _calling_threads.get().add(threading.get_ident())
    try:
        yield
    finally:
        _last_call = time.monotonic()
        _calling_threads.get().discard(threading.get_ident())


@atexit.register
def _wait_for_arrow() -> None:
    started = time.monotonic()
    is_busy = _has_tracked
    while is_busy and time.monotonic() < started + WAIT_SECONDS_MAX:
        is_recent = time.monotonic() < max(started, _last_call) + IDLE_SECONDS
        is_busy = bool(_calling_threads.get() or (_objects.get() and is_recent))
        # The last pause lets a thread finish the release that has just been noticed.
        time.sleep(POLL_SECONDS)
