"""The file system for a single call of `pandas.read_parquet`.

Arrow opens the files of a Python file system one at a time, so their HEADs would add up. This one opens the next
listed files early. A longer-lived file system cannot, because an early HEAD could miss a later write.
"""

from __future__ import annotations

import bisect
import contextlib
import posixpath
import threading
from concurrent.futures import Future
from typing import Any

from .._cache.monitor import executor
from .._cache.routing import Router
from .._cluster import Cluster
from . import shutdown
from .handler import Handler, endpoint_of, wrap

FILES_AHEAD_MAX = 16
# Data sets skip the files whose names begin with these.
HIDDEN = (".", "_")


def for_one_read(store: Any, path: str, cluster: Cluster) -> Any:
    """Returns `store` itself if the cache does not serve the file or directory now, which saves a HEAD per file."""
    target = Router.of(cluster).locate_for_reading(posixpath.normpath(path), endpoint_of(store))
    return wrap(OneReadHandler, store, cluster) if target else store


class OneReadHandler(Handler):
    def __init__(self, store: Any, cluster: Cluster) -> None:
        super().__init__(store, cluster)
        self._lock = threading.Lock()
        # In the order of a scan.
        self._listed: list[str] = []
        self._opening: dict[str, Future[Any]] = {}
        self._files_ahead = FILES_AHEAD_MAX

    def get_file_info_selector(self, selector: Any) -> Any:
        infos = super().get_file_info_selector(selector)
        self._listed = sorted(info.path for info in infos if info.is_file and not info.base_name.startswith(HIDDEN))
        return infos

    def open_input_file(self, path: str) -> Any:
        with shutdown.call():
            with self._lock:
                opening = self._opening.pop(path, None)
                position = bisect.bisect_right(self._listed, path)
                # The first file is opened twice. Any other that was not foreseen shows that a filter skips files.
                if position > 1:
                    self._files_ahead = min(2 * self._files_ahead, FILES_AHEAD_MAX) if opening else 1
                self._open_early(self._listed[position : position + self._files_ahead])
            return opening.result() if opening else super().open_input_file(path)

    def _open_early(self, paths: list[str]) -> None:
        open_file = super().open_input_file
        # Executors stop when the main thread ends.
        with contextlib.suppress(RuntimeError):
            self._opening = {path: self._opening.get(path) or executor.get().submit(open_file, path) for path in paths}
