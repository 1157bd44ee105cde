"""Joins the concurrent reads of whole objects, such as those of `cat` and zarr, into batches."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from .._cache.monitor import Monitor, in_thread
from .._cache.routing import Target
from .._cache.versions import versions

if TYPE_CHECKING:
    from .._native import Object, Objects

# The longest read that a worker serves as part of a batch.
SMALL_BYTES = 256 << 10
FILES_MAX = 64


class Batch:
    """Accepts paths until the event loop has run the other tasks that are ready."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._targets: list[Target] = []
        self._is_sent = False
        self._task = asyncio.ensure_future(self._send())

    def accepts(self, target: Target) -> bool:
        is_open = not self._is_sent and len(self._targets) < FILES_MAX
        return is_open and target.monitor is self._monitor and self._task.get_loop() is asyncio.get_running_loop()

    async def read(self, target: Target) -> Object | None:
        """Returns the master's version of an object, with its content if it is small."""
        self._targets.append(target)
        return (await asyncio.shield(self._task)).get(target.route.path)

    async def _send(self) -> dict[str, Object]:
        await asyncio.sleep(0)
        self._is_sent = True
        return await in_thread(self._monitor.attempt, self._read_all) or {}

    def _read_all(self, objects: Objects) -> dict[str, Object]:
        existing = [target.route.path for target in self._targets if versions.has_seen(target)]
        others = [target.route.path for target in self._targets if not versions.has_seen(target)]
        return objects.read_small(existing, others, SMALL_BYTES)
