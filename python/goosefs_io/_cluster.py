"""Picklable references to clusters, and the sessions that a process has with them."""

from __future__ import annotations

import errno
import logging
import os
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ._process import PerProcess, library

if TYPE_CHECKING:
    from ._native import Session

_sessions: PerProcess[dict[Cluster, Session]] = PerProcess(dict)


@dataclass(frozen=True)
class Cluster:
    """Equal values share one session, although fsspec creates a file system for each thread."""

    authority: str
    settings: tuple[tuple[str, str], ...] = field(repr=False)
    environment_hash: int

    @staticmethod
    def of(masters: str, settings: Mapping[str, object] | None) -> Cluster:
        flags = sorted((key, _setting_text(value)) for key, value in (settings or {}).items())
        return Cluster(masters, tuple(flags), environment_hash())

    def session(self) -> Session:
        sessions = _sessions.get()
        if self not in sessions:
            session = library().Session(self.authority, list(self.settings))
            if session.master_hosts() == [self.authority]:
                _check_host(self.authority)
            for warning in session.warnings():
                logging.getLogger("goosefs_io").warning("%s", warning)
            sessions.setdefault(self, session)
        return sessions[self]


def _check_host(name: str) -> None:
    """Reports at once that a URL such as `gfs://lake/x` has a namespace in the place of its host."""
    try:
        socket.getaddrinfo(name, None)
    except socket.gaierror as error:
        message = f"cannot find the host {name} ({error.strerror}); for the namespace {name}, write gfs:///{name}/"
        if error.errno != socket.EAI_AGAIN:
            raise OSError(errno.ECONNABORTED, message) from None
        logging.getLogger("goosefs_io").warning("%s", message)


def _setting_text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def environment_hash() -> int:
    """Identifies the variables that select a cluster and a user."""
    return hash(frozenset(item for item in os.environ.items() if item[0].startswith(("GOOSEFS_", "KRB5"))))
