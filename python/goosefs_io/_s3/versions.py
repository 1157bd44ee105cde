"""Decides whether the master's version of an object may be used without asking the store. Forks inherit this state."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any

from dateutil.tz import tzutc

from .mounts import Target

if TYPE_CHECKING:
    from .._native import Object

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
        # For mounts with an unknown endpoint: the service that turned out to have the same objects.
        self._services: dict[int, str] = {}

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
        mount = target.mount
        if not mount.is_trusted or target.service != (mount.service or self._services.get(mount.mount_id)):
            return False
        name = target.name
        while name and name not in self._changed:
            name = name.rpartition("/")[0]
        return name not in self._changed

    def accepts(self, target: Target, found: Object) -> bool:
        """Returns whether nothing that this process knows contradicts the master."""
        seen = self._seen.get(target.name) or self._seen_earlier.get(target.name)
        return found.mount_id == target.mount.mount_id and seen in (None, found.etag)

    def confirm(self, target: Target, found: Object, details: Mapping[str, Any]) -> bool:
        """Returns whether the master has the version that the store has just described."""
        if (found.etag, found.size) != (details.get("ETag", "").strip('"'), details["size"]):
            return False
        if _modified(found) == details["LastModified"]:
            self._services[found.mount_id] = target.service
        return True


def describe(name: str, found: Object) -> dict[str, Any]:
    """Returns the description that s3fs would give."""
    return {
        "ETag": f'"{found.etag}"',
        "LastModified": _modified(found),
        "size": found.size,
        "name": name,
        "type": "file",
        "StorageClass": found.headers.get("x-amz-storage-class", "STANDARD"),
        "VersionId": None,
        "ContentType": found.headers.get("content-type"),
    }


def _modified(found: Object) -> datetime | None:
    # `ukey` hashes the text of this value, so the time zone must have botocore's type.
    return None if found.stored_seconds is None else datetime.fromtimestamp(found.stored_seconds, tzutc())


versions = Versions()
