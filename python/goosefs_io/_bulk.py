"""Runs the files of `put`, `get`, `copy` and `rm` in parallel."""

import contextlib
import posixpath
import threading
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from . import _cancellation
from ._cluster import Cluster

PARALLEL_FILES = 64
# The limit of a bulk delete in S3.
REMOVALS_PER_CALL = 1000
CHECK_SECONDS = 0.1


class Transfer(NamedTuple):
    source: str
    target: str


class Plan:
    """Stands in for a file system in fsspec's serial `put`, `get` and `copy`, to collect the pairs of paths."""

    def __init__(self, fs: Any) -> None:
        self._fs = fs
        self.transfers: list[Transfer] = []
        self._literal: str | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._fs, name)

    def alias(self, source: str) -> str:
        """Returns a stand-in for a name such as `a[1]`, because fsspec copies any pattern into a directory."""
        self._literal = source
        return "source/" if source.endswith("/") else "source"

    def expand_path(self, path: Any, **options: Any) -> Any:
        return self._fs.expand_path(self._literal or path, **options)

    def cp_file(self, source: str, target: str, **_: Any) -> None:
        self.transfers.append(Transfer(source, target))

    get_file = cp_file
    put_file = cp_file


def without_parents(transfers: Sequence[Transfer], is_directory: Callable[[str], bool]) -> list[Transfer]:
    """Omits the directories that their entries will create."""
    parents = {posixpath.dirname(item.target) for item in transfers}
    return [item for item in transfers if not (item.target in parents and is_directory(item.source))]


def transfer(
    call: Callable[..., object], transfers: Sequence[Transfer], callback: Any, options: dict[str, Any]
) -> None:
    """Calls `call(source, target, **options)` for each pair. Keeps their order if the result depends on it."""
    width = options.pop("batch_size", None)
    targets = {item.target for item in transfers}
    if len(targets) < len(transfers) or any(item.source in targets for item in transfers):
        width = 1
    progress = threading.Lock()

    def transfer_one(item: Transfer) -> None:
        with callback.branched(item.source, item.target) as child:
            call(item.source, item.target, callback=child, **options)
        with progress:
            callback.relative_update(1)

    callback.set_size(len(transfers))
    run(transfer_one, transfers, width)


def remove(cluster: Cluster, paths: list[str], recursive: bool) -> list[OSError]:
    """Removes files in batches, and then the other entries from the deepest up. Returns the errors."""
    session = cluster.session()
    outcomes: dict[str, OSError | None] = {}
    if len(paths) > 1:
        for first in range(0, len(paths), REMOVALS_PER_CALL):
            outcomes.update(session.remove_files(paths[first : first + REMOVALS_PER_CALL]))
    # A directory without a marker disappears with the last file of a batch.
    emptied = {str(parent) for path in outcomes for parent in PurePosixPath(path).parents}

    def remove_one(path: str) -> None:
        try:
            session.remove(path, recursive)
        except ConnectionError:
            raise
        except OSError as error:
            if not (isinstance(error, FileNotFoundError) and path in emptied):
                outcomes[path] = error

    others = [path for path in paths if path not in outcomes]
    for depth in sorted({path.count("/") for path in others}, reverse=True):
        run(remove_one, [path for path in others if path.count("/") == depth])
    # Callers often ignore a missing file, so that error must not hide another.
    return sorted(filter(None, outcomes.values()), key=lambda error: isinstance(error, FileNotFoundError))


def run[T](call: Callable[[T], object], items: Iterable[T], width: int | None = None) -> None:
    """Calls `call` for each item. The first error is raised when the running calls have ended."""
    pending = deque(items)
    errors: list[BaseException] = []
    cancellation = threading.Event()

    def work() -> None:
        _cancellation.requested.set(cancellation)
        while not errors and not cancellation.is_set():
            try:
                item = pending.popleft()
            except IndexError:
                return
            try:
                call(item)
            except BaseException as error:
                errors.append(error)

    count = min(len(pending), width if width and width > 0 else PARALLEL_FILES)
    threads = []
    try:
        # An executor would refuse to work in an exit handler. Where threads do too, the loop below takes over.
        with contextlib.suppress(RuntimeError):
            for _ in range(count if count > 1 else 0):
                thread = threading.Thread(target=work, name="goosefs-io")
                thread.start()
                threads.append(thread)
        for thread in threads:
            while thread.is_alive():
                thread.join(CHECK_SECONDS)
                _cancellation.check()
    finally:
        cancellation.set()
    if errors:
        raise errors[0]
    for item in pending:
        call(item)
