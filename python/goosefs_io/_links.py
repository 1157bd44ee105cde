"""Follows symbolic links, which the masters only store. A path without links costs no extra request."""

from __future__ import annotations

import errno
import functools
import posixpath
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._native import Session

# The limit of Linux.
LINKS_MAX = 40
# The target is missing, forbidden, in a loop or outside the cluster.
UNREACHABLE = (errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ELOOP, errno.EXDEV)


class Resolver:
    """Resolves the paths of one call, and looks up each name once."""

    def __init__(self, session: Session) -> None:
        self._info = functools.cache(session.info)

    def resolve(self, path: str) -> str:
        """Returns the path without links that leads to the same entry."""
        resolved = "/"
        names = path.split("/")
        link_count = 0
        while names:
            name = names.pop(0)
            if name == "..":
                if resolved == "/":
                    raise _outside(path)
                resolved = posixpath.dirname(resolved)
            elif name not in ("", "."):
                child = posixpath.join(resolved, name)
                target = self._info(child).get("destination")
                if target is None:
                    resolved = child
                    continue
                if target.startswith("/"):
                    raise _outside(path)
                link_count += 1
                if link_count > LINKS_MAX:
                    raise OSError(errno.ELOOP, f"cannot resolve {path}: too many levels of symbolic links")
                names[:0] = target.split("/")
        return resolved

    def describe(self, link: dict[str, Any]) -> dict[str, Any]:
        """Describes the target under the link's name, or the link itself if the target cannot be reached."""
        try:
            return link | self._info(self.resolve(link["name"])) | {"name": link["name"]}
        except OSError as error:
            if error.errno not in UNREACHABLE:
                raise
            return link


def follow[T](session: Session, path: str, call: Callable[[str], T]) -> T:
    """Returns `call(path)`. If a link makes that fail, calls it with the resolved path."""
    try:
        return call(path)
    except OSError as error:
        if not may_be_link(error) or (resolved := Resolver(session).resolve(path)) == path:
            raise
    return call(resolved)


def may_be_link(result: object) -> bool:
    # The native client has no specific reason for refusing to read a link.
    return isinstance(result, OSError) and result.errno in (errno.ENOTDIR, errno.EIO)


def _outside(path: str) -> OSError:
    return OSError(errno.EXDEV, f"cannot resolve {path}: a symbolic link leads outside GooseFS; use a mount")
