"""The asyncio interface. Calls run on the loop's default executor, and stop when their task is cancelled."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from typing import Any

from . import _cancellation
from ._filesystem import GooseFileSystem
from ._paths import PathLike

__all__ = ["AsyncFile", "AsyncFileSystem"]


class AsyncFile:
    """The methods of a binary file, as coroutines. Only `tell` is a plain method."""

    def __init__(self, file: Any) -> None:
        self.read = _asynchronous(file.read)
        self.readinto = _asynchronous(file.readinto)
        self.readline = _asynchronous(file.readline)
        self.seek = _asynchronous(file.seek)
        self.write = _asynchronous(file.write)
        self.tell: Callable[[], int] = file.tell


class AsyncFileSystem:
    """The main methods of `GooseFileSystem`, as coroutines. It is not tied to an event loop."""

    def __init__(self, masters: str = "", settings: Mapping[str, object] | None = None) -> None:
        self.sync = GooseFileSystem(masters, settings)
        self.cat = _asynchronous(self.sync.cat)
        self.cat_file = _asynchronous(self.sync.cat_file)
        self.cat_ranges = _asynchronous(self.sync.cat_ranges)
        self.copy = _asynchronous(self.sync.copy)
        self.exists = _asynchronous(self.sync.exists)
        self.find = _asynchronous(self.sync.find)
        self.glob = _asynchronous(self.sync.glob)
        self.info = _asynchronous(self.sync.info)
        self.ls = _asynchronous(self.sync.ls)
        self.makedirs = _asynchronous(self.sync.makedirs)
        self.mv = _asynchronous(self.sync.mv)
        self.pipe_file = _asynchronous(self.sync.pipe_file)
        self.read_many = _asynchronous(self.sync.read_many)
        self.rm = _asynchronous(self.sync.rm)

    @contextlib.asynccontextmanager
    async def open(self, path: PathLike, mode: str = "rb") -> AsyncIterator[AsyncFile]:
        """Opens a file in the mode rb, wb, xb or ab. Written data is published if the block ends normally."""
        if "b" not in mode:
            raise ValueError(f"cannot open {path} in mode {mode!r}; use a binary mode")
        with await _asynchronous(self.sync.open)(path, mode) as file:
            yield AsyncFile(file)
            await _asynchronous(file.close)()

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self.sync.storage_args


def _asynchronous[**P, T](call: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
    async def run(*args: P.args, **kwargs: P.kwargs) -> T:
        cancellation = threading.Event()

        def work() -> T:
            _cancellation.requested.set(cancellation)
            return call(*args, **kwargs)

        try:
            return await asyncio.to_thread(work)
        finally:
            cancellation.set()

    return run
