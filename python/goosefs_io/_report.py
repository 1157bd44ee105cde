"""Tells the user why reads were not accelerated.

All processes of a job append to one file, because its workers may be the only ones that read. The first process
prints a summary at its exit, in `_startup/sitecustomize.py`.
"""

import contextlib
import logging
import os
import tempfile

from ._startup.sitecustomize import REPORT_VARIABLE, SERVED

TOPICS_MAX = 100

log = logging.getLogger("goosefs_io")
# Forks inherit these, so that the workers of each epoch do not repeat a message.
_noted: set[str] = set()
_warned: set[str] = set()


def begin() -> None:
    """Creates the file, and makes this process responsible for the summary."""
    with contextlib.suppress(OSError):
        descriptor, path = tempfile.mkstemp(prefix="goosefs-io-report-")
        os.close(descriptor)
        os.environ[REPORT_VARIABLE] = f"{os.getpid()}:{path}"


def warn_once(topic: str, message: str) -> None:
    """Logs the first message on a topic as a warning and notes it. Later ones are logged at debug level."""
    log.log(logging.WARNING if _is_new(topic, _warned) else logging.DEBUG, "%s", message)
    note(topic, message)


def reset(topic: str) -> None:
    """Makes the next message on a topic a warning again."""
    _warned.discard(topic)


def note(topic: str, reason: str) -> None:
    """Records the first reason on a topic for the summary."""
    if _is_new(topic, _noted):
        _append(reason)


def note_served() -> None:
    if SERVED not in _noted:
        _noted.add(SERVED)
        _append(SERVED)


def _is_new(topic: str, topics: set[str]) -> bool:
    if topic in topics or len(topics) >= TOPICS_MAX:
        return False
    topics.add(topic)
    return True


def _append(line: str) -> None:
    path = os.environ.get(REPORT_VARIABLE, "").partition(":")[2]
    # The file is missing on other hosts, and after the summary.
    with contextlib.suppress(OSError), open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW), "wb") as file:
        file.write(line.replace("\n", " ").encode(errors="replace") + b"\n")
