"""Opens one version of an object in the cache, and reads it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from .. import _report
from .._acceleration import cache_bytes
from .._process import PerProcess
from .monitor import Monitor
from .routing import Target
from .versions import versions

if TYPE_CHECKING:
    from .._native import Object, Objects

# Each read of this length has its own deadline.
CHUNK_BYTES = 8 << 20


@dataclass(frozen=True)
class Version:
    """An object as the job's own client has seen it."""

    # With or without quotes.
    etag: str
    size: int
    modified_seconds: float | None = None

    def matches(self, found: Object) -> bool:
        return bool(found.etag) and found.etag == self.etag.strip('"') and found.size == self.size


class CachedObject:
    def __init__(self, target: Target, found: Object) -> None:
        self.size = found.size
        self.is_cached = found.is_cached
        self.version = Version(found.etag, found.size)
        self._cluster = target.monitor.cluster
        self._path = target.route.path
        # Empty in a forked child and after a failure. Then the version is opened again.
        self._opened: PerProcess[list[Object]] = PerProcess(list)
        self._opened.get().append(found)
        self._content: bytes | None = None

    def preload(self) -> bool:
        self._content = self.read(0, self.size)
        return self._content is not None

    def read(self, start: int | None, end: int | None) -> bytes | None:
        """Returns a slice, or None if the cache cannot serve it. Threads may call this concurrently."""
        if self._content is not None:
            return self._content[start:end]
        start, end, _ = slice(start, end).indices(self.size)
        chunks = []
        for offset in range(start, end, CHUNK_BYTES):
            chunk = self._read_chunk(offset, min(CHUNK_BYTES, end - offset))
            if chunk is None:
                self._opened.get().clear()
                return None
            count_served(len(chunk))
            chunks.append(chunk)
        return b"".join(chunks)

    def _read_chunk(self, offset: int, length: int) -> bytes | None:
        def read(objects: Objects) -> bytes | None:
            opened = self._opened.get()
            found = next(iter(opened), None) or objects.open_known(self._path)
            if not found or not found.reader or not self.version.matches(found):
                return None
            opened[:] = [found]
            return found.reader.read(offset, length)

        monitor = Monitor.of(self._cluster)
        monitor.start()
        return monitor.attempt(read)


def look_up(target: Target) -> Object | None:
    """Returns the master's version. It asks the store only about a new name that the job has seen there."""
    path = target.route.path
    found = target.monitor.attempt(lambda objects: objects.open_known(path))
    if not found and versions.has_seen(target):
        return target.monitor.attempt(lambda objects: objects.open_current(path))
    return found


def open_version(target: Target, version: Version, found: Object | None) -> CachedObject | None:
    """Opens exactly this version. `found` is the result of `look_up`. Blocks only if that is another version."""
    if not (found and version.matches(found)):
        found = target.monitor.attempt(lambda objects: objects.open_current(target.route.path))
    if not (found and version.matches(found)):
        if target.monitor.is_available:
            _report.note("version", f"GooseFS does not have the version of s3://{target.name} that the job's store has")
        return None
    if target.route.store == "UNKNOWN" and found.stored_seconds and found.stored_seconds == version.modified_seconds:
        target.monitor.attempt(lambda objects: objects.confirm_store(target.route.mount_id, target.endpoint))
    return CachedObject(target, found)


def count_served(byte_count: int) -> None:
    cache_bytes.get().add(byte_count)
    _report.note_served()
