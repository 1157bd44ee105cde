"""Reads the reports of `goosefs top`."""

import json
from typing import Any

from conftest import eventually
from stores.cluster import Cluster

MIB = 1 << 20
SOURCES = ["cacheBytes", "prefetchedBytes", "storeBytes", "directBytes"]


def top(cluster: Cluster, user: str | None = None) -> Any:
    return json.loads(cluster.cli("top", "--json", "--period", "5min", user=user))


def await_row(cluster: Cluster, name: str, size: int) -> Any:
    """Returns the row of a directory or a user, once it has at least `size` bytes."""

    def find() -> Any:
        report = top(cluster)
        rows = [row for row in report["directories"] + report["users"] if name in (row.get("path"), row.get("user"))]
        return next((row for row in rows if sum(row[source] for source in SOURCES) >= size), None)

    return eventually(find, what=f"{size} bytes for {name!r}")
