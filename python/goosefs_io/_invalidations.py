"""Remembers calls of `invalidate_cache`. The cache is the master's, so the next use of each path must refresh it."""

import itertools
from collections.abc import Callable

# Beyond this many paths, the namespace's freshness applies again.
PATHS_MAX = 100_000


class Invalidations:
    """A key is a path, or for the listing of a directory its path with a trailing slash. The root's path is empty."""

    def __init__(self) -> None:
        self._clock = itertools.count(1)
        self._trees: dict[str, int] = {}
        self._listings: dict[str, int] = {}
        self._refreshed: dict[str, int] = {}

    def __bool__(self) -> bool:
        return bool(self._trees)

    def add(self, path: str) -> None:
        """Invalidates a tree and, as s3fs does, the listings above it."""
        self._limit()
        now = next(self._clock)
        self._trees[path] = now
        while path:
            path = path.rpartition("/")[0]
            self._listings[f"{path}/"] = now

    def is_due(self, key: str) -> bool:
        if not self._trees:
            return False
        # A listing also refreshes its entries.
        listing = key.rpartition("/")[0] + "/"
        refreshed = max(self._refreshed.get(key, 0), self._refreshed.get(listing, 0))
        invalidated = max(self._listings.get(key, 0), self._trees.get("", 0))
        while key:
            invalidated = max(invalidated, self._trees.get(key, 0))
            key = key.rpartition("/")[0]
        return invalidated > refreshed

    def use[T](self, key: str, call: Callable[[bool], T], refresh: bool = False) -> T:
        """Returns `call(current)`, where `current` says whether it must check the store."""
        if not self.is_due(key):
            return call(refresh)
        began = next(self._clock)
        result = call(True)
        self._limit()
        self._refreshed[key] = began
        return result

    def _limit(self) -> None:
        if len(self._trees) + len(self._refreshed) >= PATHS_MAX:
            self._trees.clear()
            self._listings.clear()
            self._refreshed.clear()
