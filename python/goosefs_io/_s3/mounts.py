"""Maps objects to GooseFS paths, by endpoint, bucket and longest prefix of whole names."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from .._native import Namespace

# The stores that s3fs can reach.
SCHEMES = ("s3", "s3a", "s3n", "cos", "cosn", "oss")
# All endpoints in one of these domains serve the same buckets.
PROVIDER = re.compile(r"(?:^|\.)(?:s3|cos|oss)[.-](?:.*\.)?(amazonaws\.com(?:\.cn)?|myqcloud\.com|aliyuncs\.com)$")


@dataclass(frozen=True)
class Mount:
    mount_id: int
    # Empty for the root.
    directory: str
    # The result of `service_of`, or None if the endpoint is unknown.
    service: str | None
    is_trusted: bool


class Target(NamedTuple):
    """An object that a job wants, and its path in GooseFS."""

    service: str
    # The bucket and the key.
    name: str
    mount: Mount
    path: str


class MountTable:
    def __init__(self, namespaces: Iterable[Namespace], aliases: Iterable[str]) -> None:
        self._by_prefix: dict[str, list[Mount]] = {}
        self._by_directory: dict[str, Mount] = {}
        for namespace in namespaces:
            service = service_of(namespace.endpoint) if namespace.endpoint else None
            mount = Mount(namespace.mount_id, namespace.path.rstrip("/"), service, namespace.is_trusted)
            self._by_directory[mount.directory] = mount
            self._add(namespace.uri, mount)
        for alias in aliases:
            uri, _, path = alias.rpartition("=/")
            if owner := self._owner(f"/{path}"):
                self._add(uri, replace(owner, directory=f"/{path}".rstrip("/"), service=None))

    def resolve(self, service: str, name: str) -> Target | None:
        """Returns the best match, which is at another service only if there is no other."""
        if "?versionId=" in name or not {"", ".", ".."}.isdisjoint(name.split("/")):
            return None
        elsewhere = None
        prefix = name
        while prefix := prefix.rpartition("/")[0]:
            for mount in self._by_prefix.get(prefix, ()):
                target = Target(service, name, mount, mount.directory + name.removeprefix(prefix))
                # A namespace hides the root store's directory of the same name.
                if not mount.directory and self._owner(target.path) != self._owner("/"):
                    continue
                if mount.service in (service, None):
                    return target
                elsewhere = target
        return elsewhere

    def _add(self, uri: str, mount: Mount) -> None:
        scheme, _, prefix = uri.partition("://")
        if scheme.lower() in SCHEMES:
            self._by_prefix.setdefault(prefix.rstrip("/"), []).append(mount)

    def _owner(self, path: str) -> Mount | None:
        return self._by_directory.get("/" + path.split("/")[1]) or self._by_directory.get("")


@functools.lru_cache
def service_of(endpoint: str) -> str:
    """Returns one text for all spellings of an endpoint."""
    url = urlsplit(endpoint if "://" in endpoint else f"//{endpoint}")
    host = url.hostname or ""
    if provider := PROVIDER.search(host):
        return provider[1]
    port = "" if url.port in (None, 80, 443) else f":{url.port}"
    return ("127.0.0.1" if host == "localhost" else host) + port + url.path.rstrip("/")
