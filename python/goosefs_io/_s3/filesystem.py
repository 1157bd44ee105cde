"""The subclass of s3fs that `accelerate` installs. Listings and changes stay with s3fs."""

from __future__ import annotations

import asyncio
import functools
import operator
import os
import posixpath
from collections.abc import AsyncIterator, Awaitable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any

import fsspec
import s3fs.core
from dateutil.tz import tzutc
from fsspec.asyn import get_loop, sync
from fsspec.callbacks import DEFAULT_CALLBACK

from .. import _report
from .._acceleration import store_bytes
from .._cache.monitor import Monitor, in_thread
from .._cache.routing import Router, Target
from .._cache.source import CHUNK_BYTES, CachedObject, Version, count_served, look_up, open_version
from .._cache.versions import ABSENT, versions
from .._cluster import Cluster
from . import checks
from .adapter import FILE_OPTIONS
from .batch import SMALL_BYTES, Batch
from .file import Opened, S3File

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
            return _describe(self._name(path), found)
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
        if self._parent(path) in self.dircache or self._needs_store():
            return None
        target = self._locate_blocking(path, is_read=False)
        if not target or not versions.may_ask_master(target):
            return None
        found = target.monitor.attempt(lambda objects: objects.status(target.route.path, headers))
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
        given = {name: value for name in FILE_OPTIONS if (value := options.pop(name, None)) is not None}
        target = None if _has_customer_key(options) else self._locate_blocking(path, is_read=True)
        opened = self._open_lasting(target) if target else None
        if opened and given.get("size", opened.source.size) != opened.source.size:
            opened = None
        return S3File(self, path, opened, s3_additional_kwargs=self.s3_additional_kwargs | options, **defaults | given)

    async def _cat_ranges(self, *arguments: Any, **options: Any) -> Any:
        with checks.one_call():
            return await super()._cat_ranges(*arguments, **options)

    async def _cat_file(
        self, path: str, version_id: str | None = None, start: int | None = None, end: int | None = None, **options: Any
    ) -> bytes:
        target = await self._locate(path, is_read=True) if not version_id and options.keys() <= TUNING else None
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
        target = await self._locate(rpath, is_read=True) if not version_id and options.keys() <= TUNING else None
        source = await self._open_object(target) if target else None
        if source is None or not (await in_thread(_download, source, lpath, callback)):
            await super()._get_file(rpath, lpath, callback, version_id, **options)
            store_bytes.get().add(os.path.getsize(lpath))

    async def _read(self, target: Target, start: int | None, end: int | None) -> bytes | None:
        if start is None and end is None:
            return await self._read_whole(target)
        # Each file system checks with its own credentials.
        source = await checks.share((id(self), target.name), lambda: self._open_object(target))
        # Stores differ in their answers to an empty range.
        if not source or not range(source.size)[start:end]:
            return None
        return await in_thread(source.read, start, end)

    async def _read_whole(self, target: Target) -> bytes | None:
        found = None
        if versions.may_ask_master(target):
            if not (self._batch and self._batch.accepts(target)):
                self._batch = Batch(target.monitor)
            found = await self._batch.read(target)
        if found and found.content is not None and versions.accepts(target, found):
            count_served(found.size)
            return found.content
        opened = await in_thread(self._open_known, target) if found else None
        opened = opened or await self._open_current(target, self._head(target.name))
        return await in_thread(opened.source.read, None, None) if opened else None

    async def _open_object(self, target: Target) -> CachedObject | None:
        opened = await in_thread(self._open_known, target) if versions.may_ask_master(target) else None
        opened = opened or await self._open_current(target, self._head(target.name))
        return opened.source if opened else None

    def _open_lasting(self, target: Target) -> Opened | None:
        """Opens a version that can be read to its end. The store may no longer have the one that the master knows."""
        if versions.may_ask_master(target) and (opened := self._open_known(target)):
            source = opened.source
            if source.preload() if source.size <= SMALL_BYTES else source.is_cached:
                return opened
        current: Opened | None = sync(self.loop, self._open_current, target, self._info(target.name, refresh=True))
        return current

    def _open_known(self, target: Target) -> Opened | None:
        found = target.monitor.attempt(lambda objects: objects.open_fresh(target.route.path))
        if found and versions.accepts(target, found):
            return Opened(CachedObject(target, found), _describe(target.name, found))
        return None

    async def _open_current(self, target: Target, status: Awaitable[dict[str, Any]]) -> Opened | None:
        """Opens the version that the store shows to the job's credentials in `status`."""
        # The master's request to the store, if it needs one, overlaps with ours.
        lookup = in_thread(look_up, target)
        try:
            details = await status
        except FileNotFoundError:
            raise
        except OSError:
            # The response to a HEAD has no explanation, so s3fs must get its own error.
            return None
        if details["type"] != "file" or not details.get("ETag"):
            return None
        modified = details.get("LastModified")
        version = Version(details["ETag"], details["size"], modified.timestamp() if modified else None)
        found = await lookup
        if found and version.matches(found):
            source = open_version(target, version, found)
        else:
            source = await in_thread(open_version, target, version, found)
        return Opened(source, details) if source else None

    async def _head(self, name: str) -> dict[str, Any]:
        """Describes an object with one request. `_info` would also list a missing name."""
        bucket, _, key = name.partition("/")
        try:
            response = await self._call_s3("head_object", Bucket=bucket, Key=key, **self.req_kw)
        except FileNotFoundError:
            raise FileNotFoundError(name) from None
        return {**response, "type": "file", "size": response["ContentLength"]}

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
        directories: dict[tuple[Monitor, str], list[str]] = {}
        for name in names:
            if (target := await self._locate(name, is_read=False)) and target.route.has_explicit_freshness:
                path = target.route.path
                directories.setdefault((target.monitor, posixpath.dirname(path)), []).append(path)
        refreshes = [
            in_thread(monitor.attempt, operator.methodcaller("refresh", directory, paths))
            for (monitor, directory), paths in directories.items()
        ]
        await asyncio.gather(*refreshes)

    # The mapping to GooseFS paths. None means that the cache does not serve the path now.

    async def _locate(self, path: str, *, is_read: bool) -> Target | None:
        if self._s3 is None:
            await self.set_session()
        router = Router.of(self.cluster)
        if not router.is_prepared(self._name(path)):
            await in_thread(router.prepare, self._name(path))
        return self._resolve(path, is_read)

    def _locate_blocking(self, path: str, *, is_read: bool) -> Target | None:
        if self._s3 is None:
            self.connect()
        return self._resolve(path, is_read)

    def _resolve(self, path: str, is_read: bool) -> Target | None:
        name = self._name(path)
        if str(path).endswith("/") or "/" not in name or "?versionId=" in name:
            return None
        router = Router.of(self.cluster)
        if not is_read:
            return router.locate(name, self._s3.meta.endpoint_url)
        if self._needs_store():
            _report.note("options", "s3fs reads from the store if it has version_aware=True or a customer key")
            return None
        return router.locate_for_reading(name, self._s3.meta.endpoint_url)

    def _needs_store(self) -> bool:
        return self.version_aware or _has_customer_key(self.s3_additional_kwargs)

    def _name(self, path: str) -> str:
        return str(self._strip_protocol(path)).lstrip("/")


def _describe(name: str, found: Object) -> dict[str, Any]:
    """Returns the description that s3fs would give."""
    # `ukey` hashes the text of this value, so the time zone must have botocore's type.
    modified = None if found.stored_seconds is None else datetime.fromtimestamp(found.stored_seconds, tzutc())
    return {
        "ETag": f'"{found.etag}"',
        "LastModified": modified,
        "size": found.size,
        "name": name,
        "type": "file",
        "StorageClass": found.headers.get("x-amz-storage-class", "STANDARD"),
        "VersionId": None,
        "ContentType": found.headers.get("content-type"),
    }


def _download(source: CachedObject, path: str, callback: Any) -> bool:
    callback.set_size(source.size)
    with open(path, "wb") as file:
        for offset in range(0, source.size, CHUNK_BYTES):
            chunk = source.read(offset, offset + CHUNK_BYTES)
            if chunk is None:
                callback.absolute_update(0)
                return False
            callback.relative_update(file.write(chunk))
    return True


def _has_customer_key(options: Mapping[str, Any]) -> bool:
    return "SSECustomerKey" in options or "SSECustomerKey" in (options.get("s3_additional_kwargs") or ())


def _names_in(request: Mapping[str, Any]) -> list[str]:
    objects = request.get("Delete", {}).get("Objects", [request])
    return [f"{request.get('Bucket')}/{item['Key']}" for item in objects if "Key" in item]
