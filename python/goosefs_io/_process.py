"""The state that a forked child must not inherit: locks, and the native library with its threads and globals."""

import ctypes
import importlib.machinery
import importlib.util
import os
import shutil
import tempfile
import threading
from collections.abc import Callable
from types import ModuleType
from typing import IO

NATIVE = "goosefs_io._native"
MFD_CLOEXEC = 1


class PerProcess[T]:
    """A value that each process creates for itself. Unlike a fork hook, this also notices forks by C code."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: dict[int, T] = {}

    def get(self) -> T:
        pid = os.getpid()
        if pid not in self._values:
            self._values.setdefault(pid, self._create())
            # A descendant may get the id of an ancestor that has exited.
            for inherited in set(self._values) - {pid}:
                self._values.pop(inherited, None)
        return self._values[pid]


_load_lock = PerProcess(threading.RLock)
# Includes the loads by this process's ancestors.
_load_count = 0


def library() -> ModuleType:
    """Returns an instance of the native library in which no other process has run."""
    with _load_lock.get():
        return _library.get()


def _load() -> ModuleType:
    global _load_count
    _load_count += 1
    spec = importlib.machinery.PathFinder.find_spec(NATIVE, [os.path.dirname(__file__)])
    if not spec or not spec.origin:
        raise ImportError(f"{NATIVE} is missing; install goosefs-io from its wheel")
    if _load_count == 1:
        return _load_file(spec.origin)
    # The parent's threads may have held any global lock of the library at the fork. The dynamic linker creates new
    # globals only for a file whose inode and name it has not seen.
    try:
        with _memory_file() as memory:
            return _load_copy(spec.origin, memory, f"/proc/self/fd{'/' * _load_count}{memory.fileno()}")
    except (AttributeError, ImportError, OSError):
        # Old C libraries lack memfd_create, and some sandboxes forbid it.
        with tempfile.NamedTemporaryFile(prefix=NATIVE) as file:
            return _load_copy(spec.origin, file, file.name)


def _memory_file() -> IO[bytes]:
    # conda's Python has no os.memfd_create.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(NATIVE.encode(), MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "memfd_create failed")
    return open(descriptor, "wb")


def _load_copy(original: str, copy: IO[bytes], path: str) -> ModuleType:
    with open(original, "rb") as source:
        shutil.copyfileobj(source, copy)
    copy.flush()
    return _load_file(path)


def _load_file(path: str) -> ModuleType:
    loader = importlib.machinery.ExtensionFileLoader(NATIVE, path)
    module = importlib.util.module_from_spec(importlib.machinery.ModuleSpec(NATIVE, loader, origin=path))
    loader.exec_module(module)
    return module


_library = PerProcess(_load)
