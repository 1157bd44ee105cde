"""Finds the private clusters that this user's `goosefs mount` commands have started."""

import contextlib
import os
import re
import threading
from pathlib import Path

from .._cluster import Cluster

MOUNT_TABLE = Path("/proc/self/mountinfo")
FILE_SYSTEM_TYPE = b"fuse.goosefs-fuse"
# Holds a path and the cluster's settings as KEY=VALUE, separated by NUL.
ORIGIN_ATTRIBUTE = "system.goosefs.origin"
DAEMON_SECONDS = 3


def clusters_of_mounts(bucket: str, configured: Cluster) -> list[Cluster]:
    """Returns the cluster of each mount of the bucket, with the other settings of `configured`."""
    origins = filter(None, map(_read_origin, _mount_points(bucket)))
    clusters = (Cluster.of("", dict(configured.settings) | origin) for origin in origins)
    # A bind mount repeats a cluster.
    return list(dict.fromkeys(clusters))


def _mount_points(bucket: str) -> list[bytes]:
    try:
        lines = MOUNT_TABLE.read_bytes().splitlines()
    except OSError:
        return []
    # Another account must not choose the servers that this process trusts.
    owner = f"user_id={os.geteuid()}".encode()
    points = []
    for line in lines:
        fields = line.split(b" ")
        kind, source, options = fields[-3:]
        # Only the mount of a store has a URI as its source.
        mounted_bucket = source.partition(b"://")[2].partition(b"/")[0]
        if kind == FILE_SYSTEM_TYPE and mounted_bucket == bucket.encode() and owner in options.split(b","):
            points.append(re.sub(rb"\\([0-7]{3})", lambda escape: bytes([int(escape[1], 8)]), fields[4]))
    return points


def _read_origin(mount_point: bytes) -> dict[str, str]:
    """Returns no settings if the daemon has exited. If it hangs, a thread also stays blocked."""
    settings: dict[str, str] = {}

    def read() -> None:
        with contextlib.suppress(OSError):
            fields = os.fsdecode(os.getxattr(mount_point, ORIGIN_ATTRIBUTE)).split("\0")[1:]
            settings.update({key: value for key, _, value in (field.partition("=") for field in fields)})

    thread = threading.Thread(target=read, name="goosefs-io", daemon=True)
    # An exiting interpreter starts no threads.
    with contextlib.suppress(RuntimeError):
        thread.start()
        thread.join(DAEMON_SECONDS)
    return dict(settings)
