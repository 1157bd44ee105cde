"""Lets reads outlast the restart of a worker. The native client has already tried the other workers."""

import time

from . import _cancellation

INTERVAL_SECONDS = 0.25


class Retry:
    """Allows attempts for `seconds` after the first failure."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._deadline: float | None = None

    def wait(self) -> bool:
        """Waits for the next attempt. Returns False if there is none."""
        if self._deadline is None:
            self._deadline = time.monotonic() + self._seconds
        if time.monotonic() >= self._deadline:
            return False
        time.sleep(INTERVAL_SECONDS)
        _cancellation.check()
        return True
