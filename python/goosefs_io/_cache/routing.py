"""Finds the cluster and the path that serve an object."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from .. import _report
from .._cluster import Cluster
from .._process import PerProcess
from .monitor import Monitor
from .own_mounts import clusters_of_mounts

if TYPE_CHECKING:
    from .._native import Route

_routers: PerProcess[dict[Cluster, Router]] = PerProcess(dict)


@dataclass(frozen=True)
class Target:
    """An object that a job wants, and its place in GooseFS."""

    monitor: Monitor
    # The job's endpoint, or None if it is unknown.
    endpoint: str | None
    # The bucket and the key.
    name: str
    route: Route


class Router:
    """Chooses among the configured cluster and the private clusters of the user's own mounts."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._by_bucket: dict[str, list[Monitor]] = {}

    @staticmethod
    def of(cluster: Cluster) -> Router:
        routers = _routers.get()
        return routers.get(cluster) or routers.setdefault(cluster, Router(cluster))

    def is_prepared(self, name: str) -> bool:
        """Returns whether `locate` will not block."""
        return _bucket_of(name) in self._by_bucket

    def prepare(self, name: str) -> list[Monitor]:
        """Waits for the first attempt to reach the clusters that may serve this object's bucket."""
        bucket = _bucket_of(name)
        if bucket not in self._by_bucket:
            configured = Monitor.of(self._cluster)
            monitors = [Monitor.of(cluster) for cluster in clusters_of_mounts(bucket, self._cluster)]
            if not monitors or configured.is_configured():
                monitors.insert(0, configured)
            for monitor in monitors:
                monitor.start()
            self._by_bucket[bucket] = monitors
        return self._by_bucket[bucket]

    def locate(self, name: str, endpoint: str | None) -> Target | None:
        """Returns None if no cluster serves the object now."""
        routes = ((monitor, monitor.route(f"s3://{name}", endpoint)) for monitor in self.prepare(name))
        targets = [Target(monitor, endpoint, name, route) for monitor, route in routes if route]
        return min(targets, key=lambda target: target.route.store == "DIFFERENT", default=None)

    def locate_for_reading(self, name: str, endpoint: str | None) -> Target | None:
        """Like `locate`, and tells the user once per bucket if the object is outside every namespace."""
        target = self.locate(name, endpoint)
        if not target and all(monitor.is_available for monitor in self.prepare(name)):
            bucket = _bucket_of(name)
            _report.warn_once(
                f"s3://{bucket}",
                f"s3://{name} is in no GooseFS namespace, so it is read from the store; "
                f"see `goosefs ns ls`, or mount s3://{bucket} with `goosefs ns create` or `goosefs mount`",
            )
        return target


def _bucket_of(name: str) -> str:
    return name.partition("/")[0]
