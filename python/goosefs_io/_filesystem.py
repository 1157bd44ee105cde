"""The fsspec file system. It is synchronous, because fsspec's event loop does not survive a fork."""

import contextlib
import errno
import posixpath
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from glob import has_magic
from pathlib import Path
from typing import Any, cast

from fsspec import AbstractFileSystem
from fsspec.compression import compr
from fsspec.core import get_compression

from . import _batch, _cancellation
from ._batch import OnError, Request
from ._cluster import Cluster, environment_hash
from ._links import Resolver, follow
from ._paths import SCHEME, Location, PathLike, parse
from ._reader import ReadableFile
from ._writer import CompressedFile, WritableFile

MISSING = (FileNotFoundError, NotADirectoryError)
# The master applies this umask to the parents that it creates for a file.
USUAL_UMASK = 0o022
Offsets = Iterable[int | None] | int | None


class GooseFileSystem(AbstractFileSystem):
    """A GooseFS client that can be shared by threads, inherited by a forked child, and pickled.

    `masters` is `host:port`, or several separated by commas, and serves the paths that name no host. `settings`
    override the environment and the site file, as `-D` flags do. The client connects at its first call.
    """

    protocol = "gfs"
    root_marker = "/"

    def __init__(self, masters: str = "", settings: Mapping[str, object] | None = None, **options: Any) -> None:
        super().__init__(**options)
        if misplaced := [key for key in options if key.startswith("goosefs.")]:
            raise TypeError(f"{misplaced[0]} is not a storage option; put it in the dictionary `settings`")
        flags = sorted((key, _setting_text(value)) for key, value in (settings or {}).items())
        self._clusters = {"": Cluster(masters, tuple(flags), environment_hash())}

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

    def info(self, path: PathLike, **_: Any) -> dict[str, Any]:
        cluster, name = self._locate(path)
        session = cluster.session()
        try:
            entry = session.info(name)
        except NotADirectoryError:
            parent, last = posixpath.split(name)
            entry = session.info(posixpath.join(Resolver(session).resolve(parent), last))
        if entry["type"] == "link":
            entry = Resolver(session).describe(entry)
        return entry | {"name": str(parse(path))}

    def ls(self, path: PathLike, detail: bool = False, **_: Any) -> list[Any]:
        cluster, name = self._locate(path)
        session = cluster.session()
        try:
            entries = follow(session, name, session.entries)
        except NotADirectoryError:
            entry = self.info(path)
            return [entry if detail else entry["name"]]
        directory = str(parse(path)).rstrip("/")
        resolver = Resolver(session)
        for entry in entries:
            # A link to a directory keeps its type, so that walks do not enter it.
            if detail and entry["type"] == "link" and (target := resolver.describe(entry))["type"] == "file":
                entry.update(target)
            entry["name"] = f"{directory}/{entry['name'].rpartition('/')[2]}"
        return entries if detail else [entry["name"] for entry in entries]

    def exists(self, path: PathLike, **_: Any) -> bool:
        return self._type(path) is not None

    def isdir(self, path: PathLike) -> bool:
        return self._type(path) == "directory"

    def isfile(self, path: PathLike) -> bool:
        return self._type(path) == "file"

    def _type(self, path: PathLike) -> str | None:
        try:
            return str(self.info(path)["type"])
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
        yield from super().walk(path, maxdepth, topdown, handler, **options)

    def glob(self, path: str, maxdepth: int | None = None, **options: Any) -> Any:
        """Expands a pattern. As in a shell, unreadable directories have no matches."""
        options.setdefault("on_error", _skip(*MISSING, PermissionError))
        return super().glob(path, maxdepth, **options)

    # Changes of names.

    def mkdir(self, path: PathLike, create_parents: bool = True, **_: Any) -> None:
        cluster, name = self._locate(path)
        cluster.session().make_directory(name, _umask(), parents=create_parents, exist_ok=False)

    def makedirs(self, path: PathLike, exist_ok: bool = False) -> None:
        cluster, name = self._locate(path)
        try:
            cluster.session().make_directory(name, _umask(), parents=True, exist_ok=exist_ok)
        except OSError as error:
            if not (exist_ok and error.errno in (errno.EACCES, errno.EEXIST, errno.EROFS) and self.isdir(path)):
                raise

    def rmdir(self, path: PathLike) -> None:
        entry = self.info(path)
        if entry["type"] != "directory" or "destination" in entry:
            raise OSError(errno.ENOTDIR, f"cannot remove {path}: it is not a directory")
        self.rm_file(path)

    def rm_file(self, path: PathLike) -> None:
        cluster, name = self._locate(path)
        cluster.session().remove(name, recursive=False)

    def rm(self, path: PathLike | list[PathLike], recursive: bool = False, maxdepth: int | None = None) -> None:
        if maxdepth is not None:
            super().rm(path, recursive, maxdepth)
            return
        for match in sorted(self._expand(path), reverse=True):
            cluster, name = self._locate(match)
            cluster.session().remove(name, recursive)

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
            is_into = isinstance(path1, list) or len(sources) > 1 or str(path2).endswith("/") or self.isdir(path2)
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
            for name in names:
                self.cp_file(name, target + name.removeprefix(source))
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
            matches = self.glob(name) if has_magic(name) and not self.exists(name) else None
            names.extend(matches or [name])
        return list(dict.fromkeys(names))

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
        compression = get_compression(str(path), compression)
        if compression and "b" in mode and "r" not in mode:
            file = super().open(path, mode, **options)
            return CompressedFile(compr[compression](file, mode="w"), file)
        return super().open(path, mode, compression=compression, **options)

    def _open(self, path: str, mode: str = "rb", autocommit: bool = True, **_: Any) -> ReadableFile | WritableFile:
        if mode not in ("rb", "wb", "xb", "ab"):
            raise ValueError(f"cannot open {path} in mode {mode!r}; use r, w, x or a, or a mount to change it in place")
        cluster, name = self._locate(path)
        session = cluster.session()
        if mode == "rb":
            return _open_reader(cluster, name, current=False)
        if mode == "ab":
            with contextlib.suppress(FileNotFoundError):
                return WritableFile(name, mode, session.append(name), autocommit=autocommit)
        umask = _umask()
        if umask != USUAL_UMASK:
            try:
                session.info(posixpath.dirname(name))
            except FileNotFoundError:
                self.makedirs(self._parent(path), exist_ok=True)
        return WritableFile(name, mode, session.create(name, umask, exclusive=mode != "wb"), autocommit=autocommit)

    def pipe_file(self, path: PathLike, value: bytes, mode: str = "overwrite", **_: Any) -> None:
        with self.open(path, "xb" if mode == "create" else "wb") as file:
            file.write(value)

    def cp_file(self, path1: PathLike, path2: PathLike, **_: Any) -> None:
        if self.isdir(path1):
            self.makedirs(path2, exist_ok=True)
            return
        cluster, name = self._locate(path1)
        with _open_reader(cluster, name, current=True) as source:
            with self.open(path2, "wb") as target:
                shutil.copyfileobj(source, target, self.blocksize)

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
        ranges = zip(paths, starts, ends, strict=True)
        return _batch.read([Request(*self._locate(path), start, end) for path, start, end in ranges], on_error)

    def read_many(self, paths: Sequence[PathLike]) -> list[bytes]:
        """Returns the content of each file, in order. Unlike `cat`, it keeps duplicates and expands no patterns."""
        return cast(list[bytes], self.cat_ranges(paths, None, None, on_error="raise"))


def _open_reader(cluster: Cluster, path: str, *, current: bool) -> ReadableFile:
    session = cluster.session()
    return follow(session, path, lambda name: ReadableFile(cluster, name, session.open(name, current)))


def _setting_text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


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
