"""The subclass of s3fs that `accelerate` installs. Listings and changes stay with s3fs."""

from __future__ import annotations

import asyncio
import functools
import operator
import os
import posixpath
from collections.abc import AsyncIterator, Mapping
from typing import TYPE_CHECKING, Any

import fsspec
import s3fs.core
from fsspec.asyn import get_loop, sync
from fsspec.callbacks import DEFAULT_CALLBACK

from .._acceleration import cache_bytes, exported_cluster, store_bytes
from .._cluster import Cluster
from .batch import SMALL_BYTES, Batch
from .file import CachedObject, S3File
from .monitor import Monitor, in_thread
from .mounts import Target, service_of
from .versions import ABSENT, describe, versions

if TYPE_CHECKING:
    from .._native import Object

CHANGES = {"complete_multipart_upload", "copy_object", "delete_object", "delete_objects", "put_object"}
# Options of a read that change no result. A read with any other goes to s3fs.
TUNING = {"chunksize", "max_concurrency"}


class S3FileSystem(s3fs.core.S3FileSystem):
    """Reads the objects of mounted buckets from the cache, and from the store whenever that fails."""

    cluster = Cluster.of("", None)
    _batch: Batch | None = None
    _pid: int
    _s3: Any
    session: Any

    @property
    def loop(self) -> Any:
        """Connects again in a forked child, where s3fs would refuse to work."""
        if self._pid != os.getpid() and not self.asynchronous:
            # Releasing the parent's client would close its connections.
            self._inherited = dict(vars(self))
            self._loop = get_loop()
            self._s3 = None
            self._set_session_lock = asyncio.Lock()
            self.session = self.storage_options.get("session")
            self._pid = os.getpid()
        return super().loop

    def __reduce__(self) -> tuple[Any, ...]:
        if self.storage_args or type(self) is not S3FileSystem:
            return tuple(super().__reduce__())
        # The receiver uses its own class, because a remote worker may lack this package.
        return functools.partial(fsspec.filesystem, **self.storage_options), ("s3",)

    # File status. s3fs's own checks before a change use the coroutines, which never ask the master.

    def info(self, path: str, *arguments: Any, **options: Any) -> Any:
        found = None if arguments or any(options.values()) else self._known(path, headers=True)
        if found and found.stored_seconds is not None:
            return describe(self._name(path), found)
        return sync(self.loop, self._info, path, *arguments, **options)

    def exists(self, path: str, **options: Any) -> Any:
        return bool(self._known(path)) or sync(self.loop, self._exists, path, **options)

    def isfile(self, path: str, **options: Any) -> Any:
        return bool(self._known(path)) or sync(self.loop, self._isfile, path, **options)

    def size(self, path: str, **options: Any) -> Any:
        found = self._known(path)
        return found.size if found else sync(self.loop, self._size, path, **options)

    def _known(self, path: str, headers: bool = False) -> Object | None:
        # s3fs answers from a cached listing without a request.
        target = None if self._parent(path) in self.dircache else self._locate_blocking(path)
        if not target or not versions.may_ask_master(target):
            return None
        found = self._monitor.attempt(lambda objects: objects.status(target.path, headers))
        return found if found and versions.accepts(target, found) else None

    # Reads.

    def _open(self, path: str, mode: str = "rb", **options: Any) -> Any:
        if mode != "rb":
            # An append reads the object, which must then be the current version.
            versions.record_change(self._name(path))
        if mode != "rb" or (options.get("version_id") and not self.version_aware):
            return super()._open(path, mode, **options)
        defaults = {
            "block_size": self.default_block_size,
            "cache_type": self.default_cache_type,
            "fill_cache": self.default_fill_cache,
            "requester_pays": bool(self.req_kw),
        }
        names = [*defaults, "autocommit", "cache_options", "size", "version_id"]
        given = {name: value for name in names if (value := options.pop(name, None)) is not None}
        target = None if _has_customer_key(options) else self._locate_blocking(path)
        source = self._open_lasting(target) if target else None
        return S3File(self, path, source, s3_additional_kwargs=self.s3_additional_kwargs | options, **defaults | given)

    async def _cat_file(
        self, path: str, version_id: str | None = None, start: int | None = None, end: int | None = None, **options: Any
    ) -> bytes:
        target = await self._locate(path) if not version_id and options.keys() <= TUNING else None
        if target and (cached := await self._read(target, start, end)) is not None:
            return cached
        data: bytes = await super()._cat_file(path, version_id, start, end, **options)
        store_bytes.get().add(len(data))
        return data

    async def _get_file(
        self, rpath: str, lpath: str, callback: Any = DEFAULT_CALLBACK, version_id: str | None = None, **options: Any
    ) -> None:
        if os.path.isdir(lpath):
            return
        target = await self._locate(rpath) if not version_id and options.keys() <= TUNING else None
        source = await self._open_object(target) if target else None
        if source is None or not (await in_thread(source.download, lpath, callback)):
            await super()._get_file(rpath, lpath, callback, version_id, **options)
            store_bytes.get().add(os.path.getsize(lpath))

    async def _read(self, target: Target, start: int | None, end: int | None) -> bytes | None:
        is_whole = start is None and end is None
        if is_whole and versions.may_ask_master(target):
            if not (self._batch and self._batch.is_open()):
                self._batch = Batch(self._monitor)
            found = await self._batch.read(target.path)
            if found and found.content is not None and versions.accepts(target, found):
                cache_bytes.get().add(found.size)
                return found.content
            source = await (self._open_object(target) if found else self._open_current(target))
        else:
            source = await self._open_object(target)
        # Stores differ in their answers to an empty range.
        if not source or not (is_whole or range(source.size)[start:end]):
            return None
        return await in_thread(source.read, start, end)

    async def _open_object(self, target: Target) -> CachedObject | None:
        source = await in_thread(self._open_known, target) if versions.may_ask_master(target) else None
        return source or await self._open_current(target)

    def _open_lasting(self, target: Target) -> CachedObject | None:
        """Opens a version that can be read to its end. The store may no longer have the one that the master knows."""
        source = self._open_known(target) if versions.may_ask_master(target) else None
        if not (source and (source.preload() if source.size <= SMALL_BYTES else source.is_cached)):
            source = sync(self.loop, self._open_current, target)
        return source

    def _open_known(self, target: Target) -> CachedObject | None:
        found = self._look_up(target, False)
        if found and versions.accepts(target, found):
            return CachedObject(self.cluster, target, found, describe(target.name, found))
        return None

    async def _open_current(self, target: Target) -> CachedObject | None:
        """Opens the version that the store shows to the job's credentials."""
        # The master's request to the store, if it needs one, overlaps with ours.
        lookup = in_thread(self._look_up, target, False)
        details = await self._info(target.name, refresh=True)
        if details["type"] != "file":
            return None
        found = await lookup
        if not (found and versions.confirm(target, found, details)):
            found = await in_thread(self._look_up, target, True)
        if found and versions.confirm(target, found, details):
            return CachedObject(self.cluster, target, found, details)
        return None

    def _look_up(self, target: Target, current: bool) -> Object | None:
        return self._monitor.attempt(lambda objects: objects.open(target.path, current))

    # What s3fs learns from the store, and does to it.

    async def _iterdir(self, *arguments: Any, **options: Any) -> AsyncIterator[Any]:
        async for entry in super()._iterdir(*arguments, **options):
            if "ETag" in entry:
                versions.record_seen(entry["name"], entry["ETag"])
            yield entry

    async def _call_s3(self, method: str, *defaults: Any, **request: Any) -> Any:
        changed = _names_in(request) if method in CHANGES else []
        for name in changed:
            versions.record_change(name)
        described = _names_in(request) if method == "head_object" and "VersionId" not in request else []
        try:
            response = await super()._call_s3(method, *defaults, **request)
        except FileNotFoundError:
            for name in described:
                versions.record_seen(name, ABSENT)
            raise
        for name in described:
            versions.record_seen(name, response.get("ETag", ""))
        if changed:
            await self._announce(changed)
        return response

    def call_s3(self, method: str, *defaults: Any, **request: Any) -> Any:
        return sync(self.loop, self._call_s3, method, *defaults, **request)

    async def _announce(self, names: list[str]) -> None:
        """Has the master refresh changed objects, where other processes would trust its old version."""
        directories: dict[str, list[str]] = {}
        for name in names:
            if (target := await self._locate(name, for_reading=False)) and target.mount.is_trusted:
                directories.setdefault(posixpath.dirname(target.path), []).append(target.path)
        calls = [operator.methodcaller("refresh", directory, paths) for directory, paths in directories.items()]
        await asyncio.gather(*(in_thread(self._monitor.attempt, call) for call in calls))

    # The mapping to GooseFS paths. None means that the cache does not serve the path now.

    @property
    def _monitor(self) -> Monitor:
        return Monitor.of(self.cluster)

    async def _locate(self, path: str, for_reading: bool = True) -> Target | None:
        if self._s3 is None:
            await self.set_session()
        if not self._monitor.has_started:
            await in_thread(self._monitor.start)
        return self._resolve(path, for_reading)

    def _locate_blocking(self, path: str) -> Target | None:
        if self._s3 is None:
            self.connect()
        self._monitor.start()
        return self._resolve(path, for_reading=True)

    def _serves_tree(self, path: str) -> bool:
        """Returns whether a file or directory is in a mount, and s3fs has credentials for it."""
        return bool(
            self._locate_blocking(posixpath.join(path, "entry")) and sync(self.loop, self.session.get_credentials)
        )

    def _resolve(self, path: str, for_reading: bool) -> Target | None:
        if str(path).endswith("/") or (
            for_reading and (self.version_aware or _has_customer_key(self.s3_additional_kwargs))
        ):
            return None
        return self._monitor.resolve(service_of(self._s3.meta.endpoint_url), self._name(path))

    def _name(self, path: str) -> str:
        return str(self._strip_protocol(path)).lstrip("/")


def install() -> None:
    S3FileSystem.cluster = exported_cluster()
    s3fs.S3FileSystem = S3FileSystem
    for protocol in S3FileSystem.protocol:
        fsspec.register_implementation(protocol, S3FileSystem, clobber=True)
    if not hasattr(fsspec.asyn, "reset_after_fork") and hasattr(fsspec.asyn, "reset_lock"):
        # In these releases, a forked child would wait forever for its parent's event loop.
        os.register_at_fork(after_in_child=fsspec.asyn.reset_lock)


def _has_customer_key(options: Mapping[str, Any]) -> bool:
    return "SSECustomerKey" in options or "SSECustomerKey" in (options.get("s3_additional_kwargs") or ())


def _names_in(request: Mapping[str, Any]) -> list[str]:
    objects = request.get("Delete", {}).get("Objects", [request])
    return [f"{request.get('Bucket')}/{item['Key']}" for item in objects if "Key" in item]
