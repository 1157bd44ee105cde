"""Keeps the map from URIs to paths current, and acts as the circuit breaker.

After a failure, only a background thread contacts the cluster, so a process waits once per outage.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

from .. import _cancellation, _report
from .._cluster import Cluster
from .._process import PerProcess, library
from .._report import log

if TYPE_CHECKING:
    from .._native import Objects, Route

THREADS = 32
# A failure this soon after a recovery doubles the wait for the next probe.
RELAPSE_SECONDS = 60
DOUBLINGS_MAX = 4
# The delay after a failure to load the library, the settings or the credentials.
RESTART_SECONDS = 60

_monitors: PerProcess[dict[Cluster, Monitor]] = PerProcess(dict)
executor = PerProcess(lambda: ThreadPoolExecutor(THREADS, "goosefs-io"))


class Monitor:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.is_available = False
        self._objects: Objects | None = None
        self._probing = threading.Lock()
        self._next_probe = math.inf
        self._recovered = -math.inf
        self._relapses = 0
        self._has_started = False

    @staticmethod
    def of(cluster: Cluster) -> Monitor:
        monitors = _monitors.get()
        return monitors.get(cluster) or monitors.setdefault(cluster, Monitor(cluster))

    def is_configured(self) -> bool:
        """Returns whether the user has named this cluster, without contacting it."""
        with self._probing:
            try:
                return (self._objects or self._connect()).is_configured
            except (ImportError, OSError, ValueError):
                # `start` reports the error.
                return True

    def start(self) -> None:
        """Waits for the first attempt to reach the cluster."""
        with self._probing:
            if not self._has_started:
                self._probe()
                self._has_started = True

    def route(self, uri: str, endpoint: str | None) -> Route | None:
        objects = self._available_objects()
        return objects.route(uri, endpoint) if objects else None

    def attempt[T](self, call: Callable[[Objects], T]) -> T | None:
        """Makes a native call with a deadline. Returns None if the caller must use the store."""
        objects = self._available_objects()
        if not objects:
            return None
        try:
            with _cancellation.within(objects.read_seconds):
                return call(objects)
        except (ConnectionError, TimeoutError) as error:
            if self.is_available:
                self._trip(error)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ESTALE):
                message = f"GooseFS cannot serve a file, so it is read from the store: {error}"
                _report.warn_once(f"errno {error.errno}", message)
        return None

    def _available_objects(self) -> Objects | None:
        if time.monotonic() >= self._next_probe:
            self._next_probe = math.inf
            # An exiting interpreter starts no threads.
            with contextlib.suppress(RuntimeError):
                threading.Thread(target=self._probe, name="goosefs-io", daemon=True).start()
        return self._objects if self.is_available else None

    def _probe(self) -> None:
        is_recovery = self._has_started and not self.is_available
        try:
            objects = self._objects or self._connect()
            if not objects.is_enabled:
                _report.note("disabled", "goosefs.user.client.transparent_acceleration.enabled is false")
                return
            with _cancellation.within(objects.read_seconds):
                for warning in objects.load_routes():
                    _report.warn_once(warning, warning)
                if is_recovery:
                    objects.ping_workers()
        except (ImportError, OSError, ValueError) as error:
            self._trip(error)
            return
        self.is_available = True
        self._next_probe = time.monotonic() + objects.refresh_seconds
        if is_recovery:
            self._recovered = time.monotonic()
            _report.reset(self._name())
            log.info("%s is available again", self._name())

    def _connect(self) -> Objects:
        objects: Objects = library().Objects(self.cluster.authority, list(self.cluster.settings))
        for warning in objects.warnings():
            log.warning("%s", warning)
        self._objects = objects
        return objects

    def _trip(self, error: Exception) -> None:
        now = time.monotonic()
        delay = self._objects.retry_seconds if self._objects else RESTART_SECONDS
        if self.is_available:
            self.is_available = False
            self._relapses = min(self._relapses + 1, DOUBLINGS_MAX) if now < self._recovered + RELAPSE_SECONDS else 0
            delay *= 1 << self._relapses
        self._next_probe = now + delay
        _report.warn_once(
            self._name(),
            f"{self._name()} is unavailable, so s3:// paths are read from the store for now ({error}); "
            "check the cluster and GOOSEFS_MASTER_ADDR, or mount the bucket with `goosefs mount`",
        )

    def _name(self) -> str:
        return f"GooseFS at {self._objects.address()}" if self._objects else "GooseFS"


def in_thread[T](call: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
    """Starts a blocking call, so that it does not stop the event loop."""
    loop = asyncio.get_running_loop()
    try:
        return loop.run_in_executor(executor.get(), call, *arguments)
    except RuntimeError:
        # Executors stop when the main thread ends.
        future: asyncio.Future[T] = loop.create_future()
        future.set_result(call(*arguments))
        return future
