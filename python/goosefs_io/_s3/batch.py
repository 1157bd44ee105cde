"""Joins the concurrent reads of whole objects, such as those of `cat` and zarr, into batches."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from .monitor import Monitor, in_thread

if TYPE_CHECKING:
    from .._native import Object

# The longest read that a worker serves as part of a batch.
SMALL_BYTES = 256 << 10
FILES_MAX = 64


class Batch:
    """Accepts paths until the event loop has run the other tasks that are ready."""

    def __init__(self, monitor: Monitor) -> None:
        self._paths: list[str] = []
        self._is_sent = False
        self._task = asyncio.ensure_future(self._send(monitor))

    def is_open(self) -> bool:
        return (
            not self._is_sent and len(self._paths) < FILES_MAX and self._task.get_loop() is asyncio.get_running_loop()
        )

    async def read(self, path: str) -> Object | None:
        """Returns the master's version of an object, with its content if it is small."""
        self._paths.append(path)
        return (await asyncio.shield(self._task)).get(path)

    async def _send(self, monitor: Monitor) -> dict[str, Object]:
        await asyncio.sleep(0)
        self._is_sent = True
        return await in_thread(monitor.attempt, lambda objects: objects.read_small(self._paths, SMALL_BYTES)) or {}
