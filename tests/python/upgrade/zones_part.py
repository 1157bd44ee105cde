"""Writes the `zones` family: loads into a zone, the rights of emptied prefixes, colons in ACLs and suspended logins."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from conftest import eventually
from security.credentials import User
from stores.cluster import UNRECORDED_ENDPOINT
from stores.s3 import Bucket
from upgrade.archive import CENTURY, USER, Json
from upgrade.secured_group import MovableGroup
from upgrade.servers import Settings

ZONES = {"worker0": "east", "worker1": "west"}
LOADING_WORKER = "worker1"
LOADED = {"load/a": b"a" * 4000, "load/b": b"b"}
# The paths whose owner, group, mode and ACL are recorded.
ACL_PATHS = ["colon", "refilled"]
# The gateway has deleted its marker and its only key, so only its rights remain.
EMPTIED = "emptied"


@contextlib.contextmanager
def group(binary: str, directory: Path, settings: Settings, store_port: int) -> Iterator[MovableGroup]:
    """Yields a master and a worker in each zone, not yet started, and kills them at the end."""
    servers = MovableGroup(directory, store_port, settings, masters=1)
    try:
        servers.use(binary)
        for worker, zone in ZONES.items():
            servers.sites[worker].update({"goosefs.zone": zone})
        yield servers
    finally:
        servers.stop()


def start(servers: MovableGroup) -> None:
    servers.start_masters()
    servers.start_workers(*ZONES)
    servers.start_gateway()


def format_from_backup(servers: MovableGroup) -> None:
    """Restores the backup of an empty cluster, which suspends the logins of ordinary users."""
    servers.format(0)
    servers.start_masters()
    folder = servers.directory / "backups"
    servers.run("fsadmin", "backup", "--local", folder)
    (backup,) = folder.iterdir()
    servers.stop_master(0)
    command = servers.command(["formatMaster", "--force", "--from-backup", str(backup)], "master0", servers.master(0))
    User(servers.binary, servers.sites["master0"]).cli(*command[1:])
    backup.unlink()


def fill_store(bucket: Bucket, part: str) -> None:
    """Writes the objects of a part, which the archive does not contain."""
    bucket.put_many({f"{part}/{name}": data for name, data in (LOADED | {"colon": b"", "refilled/": b""}).items()})


class ZonesPart:
    """Fills one namespace."""

    def __init__(self, servers: MovableGroup, name: str, bucket: Bucket) -> None:
        self.servers = servers
        self.bucket = bucket
        self.name = name
        self.top = f"/{name}"

    def write(self) -> Json:
        """Writes every feature, and returns the values that the release reported."""
        run = self.servers.run
        fill_store(self.bucket, self.name)
        run(
            "ns",
            "create",
            self.name,
            f"s3://{self.bucket.name}/{self.name}/",
            UNRECORDED_ENDPOINT,
            "--freshness",
            CENTURY,
        )
        run("fs", "loadMetadata", "-R", self.top)
        run("fs", "chown", "-R", USER, self.top)
        run("fs", "setfacl", "-m", r"user:issuer\:ann:r", f"{self.top}/colon")
        key = self.servers.document("s3key", "create", USER)
        rights = {path: self.empty_private_directory(key, path) for path in [EMPTIED, "refilled"]}
        self.servers.s3(key).put_object(Bucket=self.name, Key="refilled/")
        rights |= {path: run("fs", "getfacl", f"{self.top}/{path}") for path in ACL_PATHS}
        return {"bucket": self.bucket.name, "key": key, "rights": rights, "job": self.start_load()}

    def empty_private_directory(self, key: Json, name: str) -> str:
        """Returns the rights that the directory had."""
        s3, path = self.servers.s3(key), f"{self.top}/{name}"
        keys = [f"{name}/", f"{name}/file"]
        for it in keys:
            s3.put_object(Bucket=self.name, Key=it)
        self.servers.run("fs", "chown", f"{USER}:crew", path)
        self.servers.run("fs", "chmod", "700", path)
        rights = self.servers.run("fs", "getfacl", path)
        s3.delete_objects(Bucket=self.name, Delete={"Objects": [{"Key": it} for it in keys]})
        assert path not in self.servers.run("fs", "ls", self.top)
        return rights

    def start_load(self) -> Json:
        """The first file loads in one burst. The second then waits for over an hour, or for the next leader."""
        flags = ["--async", "--zone", ZONES[LOADING_WORKER], "--bandwidth", 1, "--batch-size", 1, "--expire-time", -1]
        job = self.servers.document("fs", "distributedLoad", *flags, f"{self.top}/load")["jobId"]
        eventually(lambda: self.servers.document("job", "stat", job)["done"]["files"] == 1, what="one file")
        return self.servers.document("job", "stat", job)
