"""Writes and moves the families `mount` and `hosts`: the state and cache that `goosefs mount s3://…` leaves at home."""

import contextlib
import hashlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from conftest import eventually
from fuse.account import Account, Detached
from stores.proxy import Proxy
from stores.s3 import Bucket, Server
from upgrade import archive

# The state belongs to one endpoint, and each run has another port. The test store therefore acts as the HTTP proxy.
ENDPOINT = "http://localhost:0"
# To GooseFS, this is another store.
OTHER_ENDPOINT = "http://127.0.0.2:0"
STATES = ".goosefs/mounts"
CACHES = ".cache/goosefs"
# Every mount creates these again. They hold keys, and the names of this host and its directories.
TRANSIENT_FILES = ("*.pem", "*.log", "client-site.properties")
# Names the host that has used the state last. Only in a shared home directory does that decide who may use it.
HOLDER_FILE = "mount-point"
SMALL_JOURNAL = "-Dgoosefs.master.journal.log.size.bytes.max=256KB"

# The large file has several pieces, and compresses to a few kilobytes.
STORED = {"d/large": bytes(range(251)) * 5000, "d/small": b"small", "private/pinned": b"pinned"}
WRITTEN = {"d/script": b"written through the mount"}
CACHED = STORED | WRITTEN
UNCACHED = {"unread": b"only in the store"}
LINKS = {"link": "d/large", "d/up": "../private", "dangling": "/no/such/file"}
MODES = {"d/script": 0o755, "d/small": 0o400, "private": 0o700, "private/pinned": 0o640}
PINNED = "private/pinned"
HOSTS = ("first-host", "second-host")
# Each host has a link of this name, whose destination is the host's name.
HOST_LINK = "d/host"


class HttpProxy(Proxy):
    """Receives the requests for both endpoints, whose targets are absolute URLs."""

    def exchange(self, method: str, target: str, headers: Any, body: bytes) -> Any:
        return super().exchange(method, target.removeprefix(OTHER_ENDPOINT).removeprefix(ENDPOINT), headers, body)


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


def state_prefix(home: Path, bucket: Bucket, store: str | None = None) -> str:
    """Returns the start of a state directory's name since 0.5.0. A release that expects another loses the state."""
    return f"{bucket.name}-{digest(str(home.resolve() / STATES), store or uri(bucket), ENDPOINT)}-"


def digest(*parts: str) -> str:
    return hashlib.md5("\0".join(parts).encode()).hexdigest()[:16]


def rename_for(home: Path, bucket: Bucket, store: str | None = None) -> None:
    """Gives the directories of an archive the names that they would have had in `home`."""
    prefix = state_prefix(home, bucket, store)
    for parent in (STATES, CACHES):
        for directory in list((home / parent).glob(f"{bucket.name}-*")):
            directory.rename(directory.with_name(prefix + directory.name[len(prefix) :]))
    # Since 0.7.0, the state finds its cache by the name that it has recorded.
    for file in (home / STATES).glob(f"{bucket.name}-*/record.json"):
        record = json.loads(file.read_text())
        record["name"] = file.parent.name
        file.write_text(json.dumps(record))


def fill_mount(user: Account, mount: Detached) -> None:
    for path, content in WRITTEN.items():
        (mount / path).write_bytes(content)
    for path, destination in LINKS.items():
        (mount / path).symlink_to(destination)
    for path, mode in MODES.items():
        os.chmod(mount / path, mode)
    user.cli("fs", "pin", mount / PINNED)
    for path in CACHED:
        user.cli("fs", "load", mount / path)


def pack(home: Path, bucket: Bucket, target: Path, omitted: tuple[str, ...]) -> None:
    """`omitted` has patterns for the files of each state directory."""
    for pattern in omitted:
        for file in (home / STATES).glob(f"{bucket.name}-*/{pattern}"):
            file.unlink()
    archive.pack(home, {"bucket": bucket.name}, target, excluded=("./bin", "./mnt"))


def write(binary: str, kind: str, bucket: Bucket, target: Path, *flags: str) -> None:
    """`flags` go to `goosefs mount`."""
    fill_store(bucket, STORED | UNCACHED)
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        home = Path(name)
        with account(binary, home, bucket.server) as (user, _):
            mount = user.mount(uri(bucket), SMALL_JOURNAL, *flags)
            assert mount.directory("state").name == f"{state_prefix(home, bucket)}1"
            fill_mount(user, mount)
            if kind == "KILLED":
                mount.kill()
                eventually(mount.has_ended, what="the mount to end")
            else:
                user.cli("umount", mount.path)
        pack(home, bucket, target, (*TRANSIENT_FILES, HOLDER_FILE))


@contextlib.contextmanager
def shared_file_system(directory: Path) -> Iterator[None]:
    """Puts a new directory on a file system that is not known to be local. Its files stay there afterwards."""
    directory.mkdir(parents=True)
    subprocess.run(["bindfs", directory, directory], check=True)
    try:
        yield
    finally:
        subprocess.run(["fusermount3", "-uz", directory], check=True)


def write_hosts(binary: str, bucket: Bucket, target: Path, *flags: str) -> None:
    """Like `write`, for a home directory in which each of `HOSTS` has mounted the store."""
    fill_store(bucket, STORED | UNCACHED)
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        home = Path(name)
        with shared_file_system(home / STATES), account(binary, home, bucket.server) as (user, _):
            for host in HOSTS:
                mount = user.mount_on_host(host, uri(bucket), SMALL_JOURNAL, *flags)
                assert mount.directory("state").name == f"{state_prefix(home, bucket)}{digest(host)}-1"
                fill_mount(user, mount)
                (mount / HOST_LINK).symlink_to(host)
                user.cli("umount", mount.path)
        pack(home, bucket, target, TRANSIENT_FILES)
