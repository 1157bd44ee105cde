"""Ends unclosed files only after their wrappers, which may still hold data or have a trailer to write."""

import atexit
import contextlib
import gc
import io
import weakref
from collections.abc import Callable
from typing import Any

from ._process import PerProcess


class OnRelease:
    """Calls a function when the last reference to this object is dropped."""

    def __init__(self, call: Callable[[], object]) -> None:
        self._call = call

    def __del__(self) -> None:
        self._call()


def close_at_exit(file: io.IOBase) -> None:
    """Closes the file if it outlives the exit handlers. Its finaliser might never run, or find the modules gone."""
    _files.get().add(file)


def _start_tracking() -> "weakref.WeakSet[io.IOBase]":
    # atexit releases its arguments after the last handler, so that all handlers can still write.
    atexit.register(id, OnRelease(_close_all))
    return weakref.WeakSet()


def _close_all() -> None:
    gc.collect()
    # One failure must not stop the others.
    with contextlib.ExitStack() as stack:
        for file in _files.get():
            if not file.closed:
                stack.callback(_close_from_outside, file, [])


def _close_from_outside(file: Any, inner: list[Any]) -> bool:
    """Closes the wrappers of `file`, and then the file. Returns False for a part of an inner file, which stays open."""
    if any(file is other for other in inner):
        return False
    wrappers = _wrappers(file)
    outcomes = [_close_from_outside(wrapper, [*inner, file]) for wrapper in wrappers]
    # GzipFile, for example, owns a buffer that refers back to it. Only the first wrapper of such a cycle is closed.
    if len(inner) > 1 and not all(outcomes):
        return False
    file.close()
    return True


def _wrappers(file: object) -> list[Any]:
    """Returns the objects that refer to `file`, and that their own finaliser would close."""
    owners = gc.get_referrers(file)
    if dictionaries := [owner for owner in owners if type(owner) is dict]:
        owners += gc.get_referrers(*dictionaries)
    return [owner for owner in owners if hasattr(type(owner), "close") and hasattr(type(owner), "__del__")]


_files = PerProcess(_start_tracking)
