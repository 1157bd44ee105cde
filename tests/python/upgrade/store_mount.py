"""Writes and moves the `mount` family: the state and cache that `goosefs mount s3://…` leaves in a home directory."""

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from conftest import eventually
from fuse.account import Account
from stores.proxy import Proxy
from stores.s3 import Bucket, Server
from upgrade import archive

# The state belongs to one endpoint, and each run has another port. The test store therefore acts as the HTTP proxy.
ENDPOINT = "http://localhost:0"
STATES = ".goosefs/mounts"
CACHES = ".cache/goosefs"
# Every mount creates these again. They hold keys, and the names of this host and its directories.
TRANSIENT_FILES = ("*.pem", "*.log", "mount-point", "client-site.properties")

# The large file has several pieces, and compresses to a few kilobytes.
STORED = {"d/large": bytes(range(251)) * 5000, "d/small": b"small", "private/pinned": b"pinned"}
WRITTEN = {"d/script": b"written through the mount"}
CACHED = STORED | WRITTEN
UNCACHED = {"unread": b"only in the store"}
LINKS = {"link": "d/large", "d/up": "../private", "dangling": "/no/such/file"}
MODES = {"d/script": 0o755, "d/small": 0o400, "private": 0o700, "private/pinned": 0o640}
PINNED = "private/pinned"


class HttpProxy(Proxy):
    """Receives the requests for `ENDPOINT`, whose targets are absolute URLs."""

    def exchange(self, method: str, target: str, headers: Any, body: bytes) -> Any:
        return super().exchange(method, target.removeprefix(ENDPOINT), headers, body)


def uri(bucket: Bucket) -> str:
    return f"s3://{bucket.name}/prefix"


def fill_store(bucket: Bucket, objects: dict[str, bytes]) -> None:
    bucket.put_many({f"prefix/{name}": content for name, content in objects.items()})


@contextlib.contextmanager
def account(binary: str, home: Path, server: Server) -> Iterator[tuple[Account, Proxy]]:
    """Yields a user of `binary`, and the proxy that counts the user's requests to the store."""
    with HttpProxy(server.port) as proxy, contextlib.closing(Account(home, ENDPOINT)) as user:
        user.environment |= {"http_proxy": proxy.endpoint, "no_proxy": "127.0.0.1"}
        (home / "bin/goosefs").unlink()
        (home / "bin/goosefs").symlink_to(binary)
        yield user, proxy


def state_name(home: Path, bucket: Bucket) -> str:
    """Returns the name that release 0.5.0 gives the state directory. A release that expects another loses the state."""
    identity = "\0".join([str(home.resolve() / STATES), uri(bucket), ENDPOINT])
    return f"{bucket.name}-{hashlib.md5(identity.encode()).hexdigest()[:16]}-1"


def rename_for(home: Path, bucket: Bucket) -> None:
    """Gives the directories of an archive the names that they would have had in `home`."""
    for parent in (STATES, CACHES):
        (directory,) = (home / parent).glob(f"{bucket.name}-*")
        directory.rename(directory.with_stem(state_name(home, bucket)))


def write(binary: str, kind: str, bucket: Bucket, target: Path, *flags: str) -> None:
    """`flags` go to `goosefs mount`."""
    fill_store(bucket, STORED | UNCACHED)
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        home = Path(name)
        with account(binary, home, bucket.server) as (user, _):
            mount = user.mount(uri(bucket), "-Dgoosefs.master.journal.log.size.bytes.max=256KB", *flags)
            assert mount.directory("state").name == state_name(home, bucket)
            for path, content in WRITTEN.items():
                (mount / path).write_bytes(content)
            for path, destination in LINKS.items():
                (mount / path).symlink_to(destination)
            for path, mode in MODES.items():
                os.chmod(mount / path, mode)
            user.cli("fs", "pin", mount / PINNED)
            for path in CACHED:
                user.cli("fs", "load", mount / path)
            if kind == "KILLED":
                mount.kill()
                eventually(mount.has_ended, what="the mount to end")
            else:
                user.cli("umount", mount.path)
        for pattern in TRANSIENT_FILES:
            for file in mount.directory("state").glob(pattern):
                file.unlink()
        archive.pack(home, {"bucket": bucket.name}, target, excluded=("./bin", "./mnt"))
