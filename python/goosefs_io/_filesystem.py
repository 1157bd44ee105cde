"""The fsspec file system. It is synchronous, because fsspec's event loop does not survive a fork."""

import contextlib
import errno
import mimetypes
import os
import posixpath
import shutil
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from glob import has_magic
from pathlib import Path
from typing import Any, cast, get_args

from fsspec import AbstractFileSystem
from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.compression import compr
from fsspec.core import get_compression

from . import _batch, _bulk, _cancellation
from ._batch import OnError, Request
from ._cluster import Cluster
from ._invalidations import Invalidations
from ._links import Resolver, follow
from ._options import to_headers
from ._paths import SCHEME, Location, PathLike, parse
from ._reader import BlockFile, ReadableFile
from ._upload import CHUNK_BYTES, Upload
from ._writer import CompressedFile, OnUnclosed, WritableFile

MISSING = (FileNotFoundError, NotADirectoryError)
# The master applies this umask to the parents that it creates for a file.
USUAL_UMASK = 0o022
Offsets = Iterable[int | None] | int | None


class GooseFileSystem(AbstractFileSystem):
    """A GooseFS client that can be shared by threads, inherited by a forked child, and pickled.

    `masters` is `host:port`, or several separated by commas, and serves the paths that name no host. `settings`
    override the environment and the site file, as `-D` flags do. The client connects at its first call.

    `on_unclosed` decides about a written file that the program never closes: "keep" publishes it without replacing
    another file, "publish" also replaces one, and "discard" drops it.
    """

    protocol = "gfs"
    root_marker = "/"

    def __init__(
        self,
        masters: str = "",
        settings: Mapping[str, object] | None = None,
        *,
        on_unclosed: OnUnclosed = "keep",
        **options: Any,
    ) -> None:
        super().__init__(**options)
        if misplaced := [key for key in options if key.startswith("goosefs.")]:
            raise TypeError(f"{misplaced[0]} is not a storage option; put it in the dictionary `settings`")
        self._clusters = {"": Cluster.of(masters, settings)}
        self._on_unclosed = _checked(on_unclosed)
        self._invalidations = Invalidations()
        self._checked_tops: set[Location] = set()

    @classmethod
    def _strip_protocol(cls, path: PathLike | list[PathLike]) -> Any:
        return [str(parse(item)) for item in path] if isinstance(path, list) else str(parse(path))

    @classmethod
    def _parent(cls, path: PathLike) -> str:
        location = parse(path)
        return str(Location(location.prefix, posixpath.dirname(location.path)))

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        prefix = parse(path).prefix
        return {"masters": prefix.removesuffix(":")} if prefix else {}

    def unstrip_protocol(self, name: str) -> str:
        cluster, path = self._locate(name)
        return f"{SCHEME}{cluster.authority}{path}"

    def _locate(self, name: PathLike) -> tuple[Cluster, str]:
        _cancellation.check()
        prefix, path = parse(name)
        if prefix not in self._clusters:
            self._clusters[prefix] = replace(self._clusters[""], authority=prefix.removesuffix(":"))
        return self._clusters[prefix], path

    # Lookups. Unlike fsspec's defaults, they do not report an outage as a missing file.

    def invalidate_cache(self, path: PathLike | None = None) -> None:
        """Makes the next use of each path in this tree check the store."""
        self._invalidations.add(_key(path or "/"))

    def info(self, path: PathLike, refresh: bool = False, *, _dated: bool = True, **_: Any) -> dict[str, Any]:
        return self._invalidations.use(_key(path), lambda current: self._describe(path, current, _dated), refresh)

    def _describe(self, path: PathLike, current: bool, dated: bool) -> dict[str, Any]:
        cluster, name = self._locate(path)
        session = cluster.session()
        try:
            entry = session.info(name, current, dated)
        except NotADirectoryError:
            parent, last = posixpath.split(name)
            entry = session.info(posixpath.join(Resolver(session).resolve(parent), last), current, dated)
        if entry["type"] == "link":
            entry = Resolver(session).describe(entry)
        return entry | {"name": str(parse(path))}

    def ls(
        self, path: PathLike, detail: bool = False, refresh: bool = False, *, _dated: bool = True, **_: Any
    ) -> list[Any]:
        return self._invalidations.use(
            f"{_key(path)}/", lambda current: self._list(path, detail, current, detail and _dated), refresh
        )

    def _list(self, path: PathLike, detail: bool, current: bool, dated: bool) -> list[Any]:
        cluster, name = self._locate(path)
        session = cluster.session()
        try:
            entries = follow(session, name, lambda directory: session.entries(directory, current, dated))
        except NotADirectoryError:
            entry = self.info(path, current)
            return [entry if detail else entry["name"]]
        directory = str(parse(path)).rstrip("/")
        resolver = Resolver(session)
        for entry in entries:
            # A link to a directory keeps its type, so that walks do not enter it.
            if detail and entry["type"] == "link" and (target := resolver.describe(entry))["type"] == "file":
                entry.update(target)
            entry["name"] = f"{directory}/{entry['name'].rpartition('/')[2]}"
        return entries if detail else [entry["name"] for entry in entries]

    def exists(self, path: PathLike, refresh: bool = False, **_: Any) -> bool:
        return self._type(path, refresh) is not None

    def isdir(self, path: PathLike) -> bool:
        return self._type(path) == "directory"

    def isfile(self, path: PathLike) -> bool:
        return self._type(path) == "file"

    def _type(self, path: PathLike, refresh: bool = False) -> str | None:
        try:
            return str(self.info(path, refresh, _dated=False)["type"])
        except MISSING:
            return None

    def created(self, path: PathLike) -> datetime:
        return datetime.fromtimestamp(self.info(path)["created"], UTC)

    def modified(self, path: PathLike) -> datetime:
        return datetime.fromtimestamp(self.info(path)["mtime"], UTC)

    def walk(
        self,
        path: PathLike,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: str | Callable[[OSError], None] | None = None,
        **options: Any,
    ) -> Iterator[Any]:
        """Walks a tree. By default, only missing directories are skipped."""
        # fsspec passes the options to subdirectories, but not on_error.
        handler = options.setdefault("inherited_on_error", on_error or _skip(*MISSING))
        # The time of a directory may cost a listing in the store.
        options["_dated"] = False
        yield from super().walk(path, maxdepth, topdown, handler, **options)

    def find(
        self, path: PathLike, maxdepth: int | None = None, withdirs: bool = False, detail: bool = False, **options: Any
    ) -> Any:
        found = super().find(path, maxdepth, withdirs, detail, **options)
        # pyarrow makes this call, and requires names that start with the path as it was given.
        if withdirs and detail and path and _key(path) == f"/{path}".rstrip("/"):
            return {name[1:]: entry | {"name": name[1:]} for name, entry in found.items()}
        return found

    def glob(self, path: str, maxdepth: int | None = None, **options: Any) -> Any:
        """Expands a pattern. As in a shell, unreadable directories have no matches."""
        options.setdefault("on_error", _skip(*MISSING, PermissionError))
        return super().glob(path, maxdepth, **options)

    # Changes of names.

    def mkdir(self, path: PathLike, create_parents: bool = True, **_: Any) -> None:
        cluster, name = self._locate(path)
        if create_parents:
            self._check_namespace(self._parent(path))
        cluster.session().make_directory(name, _umask(), parents=create_parents, exist_ok=False)

    def makedirs(self, path: PathLike, exist_ok: bool = False) -> None:
        cluster, name = self._locate(path)
        self._check_namespace(path)
        try:
            cluster.session().make_directory(name, _umask(), parents=True, exist_ok=exist_ok)
        except OSError as error:
            if not (exist_ok and error.errno in (errno.EACCES, errno.EEXIST, errno.EROFS) and self.isdir(path)):
                raise

    def _check_namespace(self, directory: PathLike) -> None:
        """Warns before a top-level directory is created beside the namespaces, because it may be a misspelt one."""
        location = parse(directory)
        top = Location(location.prefix, "/" + location.path.split("/")[1])
        if top in self._checked_tops:
            return
        self._checked_tops.add(top)
        cluster, _ = self._locate(directory)
        with contextlib.suppress(PermissionError):
            if not self.exists(str(top)) and (namespaces := set(cluster.session().namespace_paths()) - {"/"}):
                message = f"{top.path} is not a namespace, so it is created in the cluster's root store"
                warnings.warn(
                    f"{message}; the namespaces are {', '.join(sorted(namespaces))}", RuntimeWarning, stacklevel=3
                )

    def rmdir(self, path: PathLike) -> None:
        entry = self.info(path)
        if entry["type"] != "directory" or "destination" in entry:
            raise OSError(errno.ENOTDIR, f"cannot remove {path}: it is not a directory")
        self.rm_file(path)

    def rm_file(self, path: PathLike) -> None:
        cluster, name = self._locate(path)
        cluster.session().remove(name, recursive=False)

    def rm(self, path: PathLike | list[PathLike], recursive: bool = False, maxdepth: int | None = None) -> None:
        """Removes files in batches. If some cannot be removed, it removes the others and raises the first error."""
        names = self._expand(path) if maxdepth is None else self.expand_path(path, recursive, maxdepth)
        clusters: dict[Cluster, list[str]] = {}
        for cluster, name in map(self._locate, names):
            clusters.setdefault(cluster, []).append(name)
        errors = [error for item in clusters.items() for error in _bulk.remove(*item, recursive and maxdepth is None)]
        if errors:
            raise errors[0]

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any) -> None:
        """Renames files or directories, replacing files. Copies and deletes them if the namespaces differ."""
        if maxdepth is not None:
            raise ValueError("mv moves whole directories; use copy and rm to limit the depth")
        if isinstance(path2, list):
            moves = list(zip(path1, path2, strict=True))
        else:
            sources = self._expand(path1)
            if sources == [str(parse(path2))]:
                return
            is_several = isinstance(path1, list) or sources != [str(parse(path1))]
            is_into = is_several or str(path2).endswith("/") or self.isdir(path2)
            moves = [(name, posixpath.join(path2, posixpath.basename(name)) if is_into else path2) for name in sources]
        if len({target for _, target in moves}) < len(moves):
            raise ValueError(f"cannot move several files with the same name to {path2}")
        for source, target in moves:
            self._move(str(parse(source)), str(parse(target)))

    def _move(self, source: str, target: str) -> None:
        cluster, old_name = self._locate(source)
        target_cluster, new_name = self._locate(target)
        if cluster != target_cluster:
            # Both may be names of one cluster, in which the delete after a copy could remove the only file.
            raise OSError(errno.EXDEV, f"cannot move {source} to {target}: the masters differ; use copy and rm")
        if not self.exists(self._parent(target)) and self.exists(source):
            self.makedirs(self._parent(target), exist_ok=True)
        try:
            cluster.session().rename(old_name, new_name)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            names = {source: self.info(source)} | self.find(source, withdirs=True, detail=True)
            if links := [name for name, entry in names.items() if "destination" in entry]:
                message = f"cannot move {source} to another namespace: {links[0]} is a symbolic link; use a mount"
                raise OSError(errno.EXDEV, message) from None
            # A transaction defers neither renames nor deletes, so it must not defer these copies.
            _bulk.run(lambda name: self.cp_file(name, target + name.removeprefix(source), autocommit=True), names)
            # A recursive delete would also remove files that have appeared since the listing.
            for name in reversed(names):
                with contextlib.suppress(FileNotFoundError):
                    self.rm_file(name)

    def touch(self, path: PathLike, truncate: bool = True, **_: Any) -> None:
        try:
            self.pipe_file(path, b"", "overwrite" if truncate else "create")
        except FileExistsError:
            cluster, name = self._locate(path)
            cluster.session().touch(name)

    def _expand(self, paths: PathLike | list[PathLike]) -> list[str]:
        """Expands patterns. An existing name such as `a[1].jpg` stands for itself."""
        names: list[str] = []
        for name in self._strip_protocol(paths if isinstance(paths, list) else [paths]):
            # Without brackets, an existing name matches itself, so it needs no lookup.
            matches = self._matches(name) if has_magic(name) and not ("[" in name and self.exists(name)) else []
            names.extend(matches if matches and name not in matches else [name])
        return list(dict.fromkeys(names))

    def expand_path(self, path: Any, recursive: bool = False, maxdepth: int | None = None, **options: Any) -> list[str]:
        """Expands patterns and trees. As in `rm`, an existing name stands for itself."""
        found: set[str] = set()
        others = []
        for name in self._strip_protocol([path] if isinstance(path, str | os.PathLike) else list(path)):
            if self._is_literal(name):
                found.update([name], self.find(name, maxdepth, withdirs=True) if recursive else [])
            else:
                others.append(name)
        try:
            found.update(super().expand_path(others, recursive, maxdepth, **options))
        except FileNotFoundError:
            if not found:
                raise
        return sorted(found)

    def _is_literal(self, name: object) -> bool:
        """Returns whether `name` only looks like a pattern."""
        return isinstance(name, str) and has_magic(name) and self.exists(name)

    def _matches(self, pattern: str) -> list[str]:
        directory = self._parent(pattern)
        if has_magic(directory) or "**" in pattern:
            return list(self.glob(pattern))
        # `glob` would first look the directory up, which can cost a request to the store.
        try:
            return [name for name in self.ls(directory) if fnmatchcase(name, pattern)]
        except (*MISSING, PermissionError):
            return []

    # Data.

    def open(
        self,
        path: PathLike,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: object = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        """Opens a file in the mode r, w, x or a. The native client's read-ahead replaces fsspec's cache options."""
        options.pop("cache_type", None)
        compression = get_compression(str(path), compression)
        if compression and "b" in mode and "r" not in mode:
            file = super().open(path, mode, **options)
            return CompressedFile(compr[compression](file, mode="w"), file)
        return super().open(path, mode, compression=compression, **options)

    def _open(
        self,
        path: str,
        mode: str = "rb",
        autocommit: bool = True,
        on_unclosed: OnUnclosed | None = None,
        cache_type: str | None = None,
        **options: Any,
    ) -> ReadableFile | BlockFile | WritableFile:
        if mode not in ("rb", "wb", "xb", "ab"):
            raise ValueError(f"cannot open {path} in mode {mode!r}; use r, w, x or a, or a mount to change it in place")
        cluster, name = self._locate(path)
        headers = to_headers(path, options)
        if mode == "rb":
            file = self._invalidations.use(_key(path), lambda current: _open_reader(cluster, name, current=current))
            # Only `blockcache::` gets here with a cache type.
            return BlockFile(self, path, file, options.get("block_size")) if cache_type else file
        on_unclosed = _checked(on_unclosed or self._on_unclosed)
        upload = Upload(cluster.session(), name, mode, self._prepare_parent(path), headers)
        return WritableFile(upload, on_unclosed, autocommit=autocommit)

    def _prepare_parent(self, path: PathLike) -> int:
        """Precedes the creation of a file, and returns the umask."""
        parent = self._parent(path)
        self._check_namespace(parent)
        umask = _umask()
        if umask != USUAL_UMASK and not self.exists(parent):
            self.makedirs(parent, exist_ok=True)
        return umask

    def _create(self, path: PathLike, mode: str, options: dict[str, Any]) -> Any:
        """Opens a file for a call that writes all of it, so that an unclosed one is known to be incomplete."""
        options["on_unclosed"] = "discard"
        return self.open(path, "xb" if mode == "create" else "wb", **options)

    def pipe_file(self, path: PathLike, value: bytes, mode: str = "overwrite", **options: Any) -> None:
        with self._create(path, mode, options) as file:
            file.write(value)

    def put_file(
        self,
        lpath: PathLike,
        rpath: PathLike,
        callback: Any = DEFAULT_CALLBACK,
        mode: str = "overwrite",
        **options: Any,
    ) -> None:
        if os.path.isdir(lpath):
            self.makedirs(rpath, exist_ok=True)
            return
        options.setdefault("ContentType", mimetypes.guess_type(lpath)[0])
        with open(lpath, "rb") as source, self._create(rpath, mode, options) as target:
            callback.set_size(os.fstat(source.fileno()).st_size)
            while chunk := source.read(CHUNK_BYTES):
                callback.relative_update(target.write(chunk))

    def cp_file(self, path1: PathLike, path2: PathLike, **options: Any) -> None:
        if self.isdir(path1):
            self.makedirs(path2, exist_ok=True)
            return
        cluster, name = self._locate(path1)
        target_cluster, new_name = self._locate(path2)
        session = cluster.session()
        autocommit = options.pop("autocommit", not self._intrans)
        headers = to_headers(new_name, options)
        umask = self._prepare_parent(path2)
        if autocommit and not headers and cluster == target_cluster:
            if follow(session, name, lambda source: session.copy_in_store(source, new_name, umask)):
                return
        with _open_reader(cluster, name, current=True) as source:
            upload = Upload(target_cluster.session(), new_name, "wb", umask, session.headers(source.path) | headers)
            with WritableFile(upload, "discard", autocommit=autocommit) as target:
                shutil.copyfileobj(source, target, CHUNK_BYTES)
        if not autocommit:
            self.transaction.files.append(target)

    # Bulk calls. The option `batch_size` limits the number of files in flight.

    def pipe(self, path: Any, value: Any = None, batch_size: int | None = None, **options: Any) -> None:
        contents = path if isinstance(path, dict) else {path: value}
        _bulk.run(lambda name: self.pipe_file(name, contents[name], **options), contents, batch_size)

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        plan = _bulk.Plan(self)
        AbstractFileSystem.put(plan, lpath, rpath, recursive, maxdepth=maxdepth)
        _bulk.transfer(self.put_file, _bulk.without_parents(plan.transfers, os.path.isdir), callback, options)

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        plan = _bulk.Plan(self)
        source = plan.alias(rpath) if self._is_literal(rpath) else rpath
        AbstractFileSystem.get(plan, source, lpath, recursive, maxdepth=maxdepth)
        _bulk.transfer(self.get_file, plan.transfers, callback, options)

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **options: Any,
    ) -> None:
        ignores_missing = recursive if on_error is None else on_error != "raise"

        def copy_file(source: str, target: str, **file_options: Any) -> None:
            try:
                self.cp_file(source, target, **file_options)
            except FileNotFoundError:
                if not ignores_missing:
                    raise

        plan = _bulk.Plan(self)
        source = plan.alias(path1) if self._is_literal(path1) else path1
        AbstractFileSystem.copy(plan, source, path2, recursive, maxdepth)
        transfers = [_bulk.Transfer(*self._strip_protocol(list(item))) for item in plan.transfers]
        callback = options.pop("callback", DEFAULT_CALLBACK)
        _bulk.transfer(copy_file, _bulk.without_parents(transfers, self.isdir), callback, options)

    # Reads of whole files and ranges.

    def cat_file(self, path: PathLike, start: int | None = None, end: int | None = None, **_: Any) -> bytes:
        if start or end is not None:
            return cast(bytes, self.cat_ranges([path], start, end, on_error="raise")[0])
        with self.open(path) as file:
            return cast(bytes, file.read())

    def cat(
        self,
        path: PathLike | list[PathLike],
        recursive: bool = False,
        on_error: OnError = "raise",
        start: int | None = None,
        end: int | None = None,
        **_: Any,
    ) -> Any:
        """Returns the content of one file, or a dictionary for a list, a pattern or a tree. Reads in batches."""
        names = self._expand(path)
        if recursive:
            names = [file for name in names for file in (self.find(name) if self.isdir(name) else [name])]
        if not isinstance(path, list) and names == [str(parse(path))]:
            return self.cat_file(path, start, end)
        results = zip(names, self.cat_ranges(names, start, end, on_error=on_error), strict=True)
        return {name: data for name, data in results if on_error != "omit" or isinstance(data, bytes)}

    def cat_ranges(
        self,
        paths: Sequence[PathLike],
        starts: Offsets,
        ends: Offsets,
        max_gap: int | None = None,
        on_error: OnError = "return",
        **_: Any,
    ) -> list[bytes | OSError]:
        """Reads slices of files in batches. The native client merges close ranges, whatever `max_gap` is."""
        if isinstance(paths, str):
            raise TypeError("paths must be a list of paths")
        starts = starts if isinstance(starts, Iterable) else [starts] * len(paths)
        ends = ends if isinstance(ends, Iterable) else [ends] * len(paths)
        if self._invalidations:
            _bulk.run(self._refresh, {path for path in paths if self._invalidations.is_due(_key(path))})
        ranges = zip(paths, starts, ends, strict=True)
        return _batch.read([Request(*self._locate(path), start, end) for path, start, end in ranges], on_error)

    def _refresh(self, path: PathLike) -> None:
        try:
            self.info(path)
        except OSError as error:
            # The read reports the errors of single files.
            if isinstance(error, ConnectionError):
                raise

    def read_many(self, paths: Sequence[PathLike]) -> list[bytes]:
        """Returns the content of each file, in order. Unlike `cat`, it keeps duplicates and expands no patterns."""
        return cast(list[bytes], self.cat_ranges(paths, None, None, on_error="raise"))


def _open_reader(cluster: Cluster, path: str, *, current: bool) -> ReadableFile:
    session = cluster.session()
    return follow(session, path, lambda name: ReadableFile(cluster, name, session.open(name, current)))


def _key(path: PathLike) -> str:
    return parse(path).path.rstrip("/")


def _checked(on_unclosed: OnUnclosed) -> OnUnclosed:
    if on_unclosed not in get_args(OnUnclosed):
        raise ValueError(f'on_unclosed must be "keep", "publish" or "discard", not {on_unclosed!r}')
    return on_unclosed


def _skip(*kinds: type[OSError]) -> Callable[[OSError], None]:
    def handle(error: OSError) -> None:
        if not isinstance(error, kinds):
            raise error

    return handle


def _umask() -> int:
    """Reads the umask without `os.umask`, which would change it for other threads."""
    try:
        return int(Path("/proc/self/status").read_bytes().partition(b"Umask:")[2].split()[0], 8)
    except (OSError, IndexError):
        return USUAL_UMASK
