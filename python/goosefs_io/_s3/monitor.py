"""Keeps the mount table current, and acts as the circuit breaker.

After a failure, only a background thread contacts the cluster, so a process waits once per outage.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, TypeVar

from .. import _cancellation
from .._cluster import Cluster
from .._process import PerProcess, library
from .mounts import MountTable, Target

if TYPE_CHECKING:
    from .._native import Objects

T = TypeVar("T")
THREADS = 32
# A failure this soon after a recovery doubles the wait for the next probe.
RELAPSE_SECONDS = 60
DOUBLINGS_MAX = 4
# The delay after a failure to load the library, the settings or the credentials.
RESTART_SECONDS = 60

log = logging.getLogger("goosefs_io")
_monitors: PerProcess[dict[Cluster, Monitor]] = PerProcess(dict)
_executor = PerProcess(lambda: ThreadPoolExecutor(THREADS, "goosefs-io"))


class Monitor:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._objects: Objects | None = None
        # None while the cluster is not to be used.
        self._mounts: MountTable | None = None
        self._probing = threading.Lock()
        self._next_probe = math.inf
        self._recovered = -math.inf
        self._relapses = 0
        self._warned: set[str] = set()
        self.has_started = False

    @staticmethod
    def of(cluster: Cluster) -> Monitor:
        monitors = _monitors.get()
        return monitors.get(cluster) or monitors.setdefault(cluster, Monitor(cluster))

    def start(self) -> None:
        """Waits for the first attempt to reach the cluster."""
        with self._probing:
            if not self.has_started:
                self._probe()
                self.has_started = True

    def resolve(self, service: str, name: str) -> Target | None:
        mounts = self._current_mounts()
        target = mounts.resolve(service, name) if mounts else None
        if target and target.mount.service not in (service, None):
            self._warn_once(
                service,
                f"s3://{name} is read from {service}, because GooseFS mounts its bucket at {target.mount.service}. "
                "If both are one store, set goosefs.user.client.transparent_acceleration.aliases",
            )
            return None
        return target

    def attempt(self, call: Callable[[Objects], T]) -> T | None:
        """Makes a native call with a deadline. Returns None if the caller must use the store."""
        if not self._current_mounts() or not self._objects:
            return None
        try:
            with _cancellation.within(self._objects.read_seconds):
                return call(self._objects)
        except (ConnectionError, TimeoutError) as error:
            if self._mounts:
                self._trip(error)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ESTALE):
                self._warn_once(str(error.errno), f"GooseFS cannot serve a file, so it is read from the store: {error}")
        return None

    def _current_mounts(self) -> MountTable | None:
        if time.monotonic() >= self._next_probe:
            self._next_probe = math.inf
            # An exiting interpreter starts no threads.
            with contextlib.suppress(RuntimeError):
                threading.Thread(target=self._probe, name="goosefs-io", daemon=True).start()
        return self._mounts

    def _probe(self) -> None:
        is_recovery = self.has_started and not self._mounts
        try:
            objects = self._objects or self._connect()
            if not objects.is_enabled:
                return
            with _cancellation.within(objects.read_seconds):
                mounts = MountTable(objects.namespaces(), objects.aliases)
                if is_recovery:
                    objects.ping_workers()
        except (ImportError, OSError, ValueError) as error:
            self._trip(error)
            return
        self._mounts = mounts
        self._next_probe = time.monotonic() + objects.refresh_seconds
        if is_recovery:
            self._recovered = time.monotonic()
            self._warned.discard("outage")
            log.info("GooseFS is available again")

    def _connect(self) -> Objects:
        objects: Objects = library().Objects(self._cluster.authority, list(self._cluster.settings))
        for warning in objects.warnings():
            log.warning("%s", warning)
        self._objects = objects
        return objects

    def _trip(self, error: Exception) -> None:
        now = time.monotonic()
        delay = self._objects.retry_seconds if self._objects else RESTART_SECONDS
        if self._mounts:
            self._mounts = None
            self._relapses = min(self._relapses + 1, DOUBLINGS_MAX) if now < self._recovered + RELAPSE_SECONDS else 0
            delay *= 1 << self._relapses
        self._next_probe = now + delay
        self._warn_once("outage", f"GooseFS is unavailable, so s3:// paths are read from the store for now: {error}")

    def _warn_once(self, topic: str, message: str) -> None:
        level = logging.DEBUG if topic in self._warned else logging.WARNING
        self._warned.add(topic)
        log.log(level, "%s", message)


def in_thread(call: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
    """Starts a blocking call, so that it does not stop the event loop."""
    loop = asyncio.get_running_loop()
    try:
        return loop.run_in_executor(_executor.get(), call, *arguments)
    except RuntimeError:
        # Executors stop when the main thread ends.
        future: asyncio.Future[T] = loop.create_future()
        future.set_result(call(*arguments))
        return future
