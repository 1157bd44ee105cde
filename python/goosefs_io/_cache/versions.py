"""Decides whether the master's version of an object may be used without asking the store. Forks inherit this state."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .._native import Object
    from .routing import Target

NAMES_MAX = 100_000
# Stands for the ETag of an object that the store does not have.
ABSENT = "(absent)"


class Versions:
    def __init__(self) -> None:
        # The objects that this process has changed. When there are too many, their directories stand for them.
        self._changed: set[str] = set()
        # The ETags that the store has shown most recently, in two generations.
        self._seen: dict[str, str] = {}
        self._seen_earlier: dict[str, str] = {}

    def record_change(self, name: str) -> None:
        self._changed.add(name)
        while len(self._changed) > NAMES_MAX:
            self._changed = {changed.rpartition("/")[0] for changed in list(self._changed)}

    def record_seen(self, name: str, etag: str) -> None:
        if len(self._seen) >= NAMES_MAX:
            self._seen_earlier = self._seen
            self._seen = {}
        self._seen[name] = etag.strip('"')

    def may_ask_master(self, target: Target) -> bool:
        if not target.route.is_trusted:
            return False
        name = target.name
        while name and name not in self._changed:
            name = name.rpartition("/")[0]
        return name not in self._changed

    def accepts(self, target: Target, found: Object) -> bool:
        """Returns whether nothing that this process knows contradicts the master."""
        return found.mount_id == target.route.mount_id and self._last_seen(target) in (None, found.etag)

    def has_seen(self, target: Target) -> bool:
        """Returns whether the store had the object when this process last listed or checked it."""
        return self._last_seen(target) not in (None, ABSENT)

    def _last_seen(self, target: Target) -> str | None:
        return self._seen.get(target.name) or self._seen_earlier.get(target.name)


versions = Versions()
