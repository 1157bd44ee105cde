"""Picklable references to clusters, and the sessions that a process has with them."""

from __future__ import annotations

import logging
import os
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

    def session(self) -> Session:
        sessions = _sessions.get()
        if self not in sessions:
            session = library().Session(self.authority, list(self.settings))
            for warning in session.warnings():
                logging.getLogger("goosefs_io").warning("%s", warning)
            sessions.setdefault(self, session)
        return sessions[self]


def environment_hash() -> int:
    """Identifies the variables that select a cluster and a user."""
    return hash(frozenset(item for item in os.environ.items() if item[0].startswith(("GOOSEFS_", "KRB5"))))
