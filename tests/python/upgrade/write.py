"""Writes the fixtures of a release with that release's binary. Run it in tests/python:

    python -m upgrade.write RELEASE /path/to/goosefs [FAMILY ...]

It needs FUSE, which is the only way to create symbolic links, and Java for ZooKeeper. The home directory of
two hosts needs root and bindfs.
"""

import argparse
import contextlib
import getpass
import os
import tempfile
from collections.abc import Callable
from pathlib import Path

from conftest import eventually
from fuse.mount import Mount, why_unavailable
from s3.gateway import MIB, Upload, read
from stores.s3 import Bucket, Server
from upgrade import archive, claims_part, mount_records, situations, store_mount, teams_part, zones_part
from upgrade.archive import BACKUP, CENTURY, FIRST_PART, PARTS, STORES, USER, Json
from upgrade.secured_group import ACTIVE_WORKER, MovableGroup
from upgrade.secured_part import SecuredPart
from upgrade.servers import Servers, Settings, find_program, local, shared, start_gateway, store_uri
from zookeeper.servers import ZooKeeper

SETTINGS = {
    # Expired files must stay until the tests open the fixture.
    "goosefs.master.ttl.checker.interval": "-1",
    "goosefs.master.ufs.active.sync.interval": "1d",
    "goosefs.master.savings.save.interval": "1s",
}
# The files that a store has before it is mounted.
STORE_FILES = {
    **{f"jobs/{directory}/a": "a" * 4000 for directory in ["source", "canceled", "running"]},
    **{f"jobs/{directory}/b": "b" for directory in ["source", "canceled", "running"]},
    "sync/plain/old": "old",
    "sync/prefetch/old": "old",
    "sync/stopped/old": "old",
    "ttl/expired/file": "expired",
    "ttl/expired/kept/file": "kept",
    "ttl/free/file": "freed",
    "ttl/forget/file": "not yet",
    "usage": "u" * 1000,
}
DRAFTS = "/.goosefs.system/drafts"
# `recovery` is the log of a mount, which is not an archive.
DEFAULT_FAMILIES = [*(it for it in archive.FAMILIES if it not in archive.EARLY_FAMILIES), "recovery"]


class Part:
    """Fills one namespace. Connections that must outlive the master are added to `connections`."""

    def __init__(self, servers: Servers, name: str, connections: contextlib.ExitStack) -> None:
        self.servers, self.name, self.connections = servers, name, connections
        self.top = f"/{name}"
        self.create_namespace()
        self.key = servers.document("s3key", "create", USER)
        self.s3 = servers.endpoint(self.key).client()

    def write(self) -> Json:
        """Writes every feature, and returns the values that the tests cannot know."""
        self.write_generations()
        self.write_links()
        self.write_ttls()
        self.write_sync_points()
        keys = self.servers.documents("s3key", "ls", USER)
        return {
            "draft": self.open_draft(),
            "upload": self.open_upload(),
            "jobs": self.write_jobs(),
            "key": self.key,
            "revokedKey": self.revoke_key(),
            "listedKey": next(key for key in keys if key["accessKeyId"] == self.key["accessKeyId"]),
            "overwritten": self.servers.document("fs", "ls", f"{self.top}/s3/implicit/overwritten"),
            "superuser": getpass.getuser(),
            "usage": self.write_usage(),
        }

    def create_namespace(self) -> None:
        store = self.servers.directory / STORES / self.name
        for key, content in STORE_FILES.items():
            (store / key).parent.mkdir(parents=True, exist_ok=True)
            (store / key).write_text(content)
        self.servers.cli("ns", "create", self.name, store_uri(self.name))
        self.servers.cli("fs", "loadMetadata", "-R", self.top)
        self.servers.cli("fs", "mkdir", f"{self.top}/s3")
        self.servers.cli("fs", "chmod", "777", f"{self.top}/s3")

    def write_generations(self) -> None:
        at = {"Bucket": self.name, "Key": "s3/implicit/overwritten"}
        self.s3.put_object(**at, Body=b"first generation", Metadata={"generation": "1"})
        attributes = {"ContentType": "text/csv", "Metadata": {"generation": "2"}, "Tagging": "team=storage"}
        self.s3.put_object(**at, Body=b"second generation", **attributes)

    def write_links(self) -> None:
        """Also writes extended attributes, explicit times, and generations that exist only in the cache."""
        self.servers.cli("fs", "mkdir", f"{self.top}/posix")
        with Mount(self.servers, f"{self.top}/posix", "goosefs.user.file.writetype.default=MUST_CACHE") as mount:
            file = mount / "file"
            file.write_text("first generation")
            file.write_text("only in the cache")
            (mount / "replaced").write_text("replaced")
            (mount / "temporary").write_text("renamed")
            (mount / "temporary").replace(mount / "replaced")
            (mount / "link").symlink_to("file")
            (mount / "dangling").symlink_to("../no/such/file")
            os.setxattr(file, "user.text", b"value")
            os.setxattr(file, "user.binary", b"\0\xff")
            os.utime(file, (1_000_000_000, 1_100_000_000))
            mount.wait_until_closed()

    def write_ttls(self) -> None:
        self.servers.cli("fs", "load", f"{self.top}/ttl")
        for directory, action, lifetime in [
            ("expired", "delete", "1ms"),
            ("expired/kept", "delete", CENTURY),
            ("free", "free", "2ms"),
            ("forget", "delete_only_goosefs", CENTURY),
        ]:
            self.servers.cli("fs", "setTtl", "--action", action, f"{self.top}/ttl/{directory}", lifetime)

    def write_sync_points(self) -> None:
        self.servers.cli("fs", "startSync", f"{self.top}/sync/plain")
        self.servers.cli("fs", "startSync", "--prefetch", f"{self.top}/sync/prefetch")
        self.servers.cli("fs", "startSync", f"{self.top}/sync/stopped")
        self.servers.cli("fs", "stopSync", f"{self.top}/sync/stopped")

    def open_draft(self) -> Json:
        """Starts to overwrite an object, and never sends the end of the body."""
        self.s3.put_object(Bucket=self.name, Key="s3/drafted", Body=b"committed")

        def drafts() -> list[Json]:
            return self.servers.documents("fs", "ls", DRAFTS)

        before = {draft["path"] for draft in drafts()}
        endpoint = self.servers.endpoint(self.key)
        request = endpoint.sign("PUT", f"/{self.name}/s3/drafted", bytes(2 * MIB))
        self.connections.enter_context(endpoint.connect(request[:-1]))
        new: list[Json] = eventually(lambda: [it for it in drafts() if it["path"] not in before], what="a draft")
        return new[0]

    def open_upload(self) -> Json:
        attributes = {"ContentType": "video/mp4", "Metadata": {"camera": "7"}, "Tagging": "state=raw"}
        upload = Upload(self.s3, "s3/multipart", self.name, **attributes).put(1, FIRST_PART)
        return {"id": upload.at["UploadId"], "etag": upload.parts[1]}

    def write_jobs(self) -> Json:
        servers, source = self.servers, f"{self.top}/jobs/source"

        def start_load(directory: str) -> int:
            """The first file loads in one burst. The second then waits for over an hour, or for the next leader."""
            limits = ["--bandwidth", 1, "--batch-size", 1, "--expire-time", -1, "--priority", 7]
            job = servers.document("fs", "distributedLoad", "--async", *limits, f"{self.top}/jobs/{directory}")
            eventually(lambda: servers.document("job", "stat", job["jobId"])["done"]["files"] == 1, what="one file")
            return int(job["jobId"])

        with tempfile.NamedTemporaryFile("w") as paths:
            print(f"{source}/b", f"{self.top}/jobs/missing", sep="\n", file=paths, flush=True)
            failed = servers.document("fs", "distributedLoad", "--list", paths.name, status=1)
        ids = {
            "completed": servers.document("fs", "distributedCp", source, f"{self.top}/jobs/copy")["jobId"],
            "failed": failed["jobId"],
            "canceled": start_load("canceled"),
            "running": start_load("running"),
        }
        servers.cli("job", "cancel", ids["canceled"])
        servers.cli("fs", "setReplication", "-R", "--max", 3, source)
        return {name: servers.document("job", "stat", job) for name, job in ids.items()}

    def revoke_key(self) -> Json:
        key = self.servers.document("s3key", "create", USER)
        self.servers.cli("s3key", "revoke", key["accessKeyId"])
        return key

    def write_usage(self) -> Json:
        for _ in range(3):
            assert read(self.s3, "usage", self.name).decode() == STORE_FILES["usage"]
        eventually(lambda: self.servers.usage(self.name, "1d").get("readBytes", 0) >= 3000, what="the reads to count")
        self.wait_for_usage_entries()
        usage = self.servers.usage(self.name, "1d")
        self.wait_for_usage_entries()
        return usage

    def wait_for_usage_entries(self) -> None:
        """Cache space accrues, so an otherwise idle leader writes one entry at each save."""
        index = "LastAppliedCommitJournalIndex"
        target = self.servers.metric(index) + 3
        eventually(lambda: self.servers.metric(index) >= target, what="the usage to be saved")


def metastore_files(directory: Path) -> dict[Path, int]:
    return {file: file.stat().st_size for file in directory.glob("**/metastore/*")}


def write_parts(directory: Path, cli: Callable[..., str], write_part: Callable[[str], Json]) -> Json:
    """Writes one part on each side of a checkpoint, and returns their expected values."""
    before, after = PARTS
    expected = {before: write_part(before)}
    cli("fsadmin", "journal", "checkpoint")
    checkpointed = metastore_files(directory)
    expected[after] = write_part(after)
    changed = metastore_files(directory).items() ^ checkpointed.items()
    assert not changed, f"the second part must be only in the journal, but these files have changed: {changed}"
    return expected


def write(binary: str, kind: str, zookeeper_port: int, target: Path) -> None:
    # The worker records the path of its cache, so that path must say nothing about this machine.
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        directory = Path(name)
        if kind == "SHARED":
            cluster = shared(binary, directory, SETTINGS, zookeeper_port)
        else:
            cluster = local(binary, directory, SETTINGS | archive.metastore(kind))
        # The master is killed first. Otherwise the gateway would abort the drafts.
        with contextlib.ExitStack() as connections, cluster as servers:
            start_gateway(servers, connections)
            expected = write_parts(directory, servers.cli, lambda part: Part(servers, part, connections).write())
            assert len(servers.documents("fs", "ls", DRAFTS)) == len(PARTS), "every draft must still be open"
            # A backup flushes the metastore, so it needs an archive of its own.
            if kind == "BACKUP":
                servers.back_up(directory / BACKUP)
        archive.pack(directory, expected, target)


def write_secured(kind: str, bucket: Bucket, target: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        directory = Path(name)
        group = MovableGroup(directory, bucket.server.port, {"goosefs.master.metastore": kind}, masters=1)
        # The master is killed first. Otherwise the mounts would release their locks.
        with contextlib.ExitStack() as mounts, contextlib.ExitStack() as servers:
            servers.callback(group.stop)
            group.format(0)
            group.start_masters()
            group.start_workers(ACTIVE_WORKER)
            group.start_gateway()
            expected = write_parts(directory, group.run, lambda part: SecuredPart(group, part, bucket, mounts).write())
            assert all(group.locks(f"/{part}-secured/short") for part in PARTS), "a session has expired too early"
        archive.pack(directory, expected, target)


def write_teams(binary: str, kind: str, settings: Settings, bucket: Bucket, target: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        directory = Path(name)
        with teams_part.site(binary, directory, archive.metastore(kind) | settings, bucket) as site:
            expected = write_parts(directory, site.servers.cli, lambda part: teams_part.TeamsPart(site, part).write())
            if kind == "BACKUP":
                site.servers.back_up(directory / BACKUP)
        archive.pack(directory, expected, target)


def write_zones(binary: str, kind: str, settings: Settings, bucket: Bucket, target: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        directory = Path(name)
        with zones_part.group(binary, directory, archive.metastore(kind) | settings, bucket.server.port) as group:
            zones_part.format_from_backup(group)
            zones_part.start(group)
            expected = write_parts(directory, group.run, lambda part: zones_part.ZonesPart(group, part, bucket).write())
        archive.pack(directory, expected, target)


def write_claims(binary: str, zookeeper_port: int | None, settings: Settings, bucket: Bucket, target: Path) -> None:
    """Writes the kind SHARED, or HEAP if there is no ZooKeeper."""
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        directory = Path(name)
        cluster = claims_part.site(binary, directory, settings, bucket, zookeeper_port)
        # The master is killed first. Otherwise the open sessions would end.
        with contextlib.ExitStack() as clients, cluster as site:
            start_gateway(site.servers, clients)
            expected = write_parts(
                directory, site.servers.cli, lambda part: claims_part.ClaimsPart(site, part, clients).write()
            )
        archive.pack(directory, expected, target)


def write_family(release: str, binary: str, family: str, store: Server, zookeeper_port: int) -> None:
    if family == "recovery":
        mount_records.write(binary, archive.FIXTURES / release / "mount-records.bin")
        return
    for kind in archive.FAMILIES[family]:
        bucket = Bucket(store)
        target = archive.path(release, kind, family)
        match family:
            case "features":
                write(binary, kind, zookeeper_port, target)
            case "secured":
                write_secured(kind, bucket, target)
            case "teams":
                write_teams(binary, kind, {}, bucket, target)
            case "zones":
                write_zones(binary, kind, {}, bucket, target)
            case "claims":
                write_claims(binary, zookeeper_port if kind == "SHARED" else None, {}, bucket, target)
            case "mount":
                store_mount.write(binary, kind, bucket, target)
            case "hosts":
                store_mount.write_hosts(binary, bucket, target)
            case _:
                situations.write(binary, family, bucket, target)
        print(f"{target}: {target.stat().st_size} bytes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", help="the name of the fixtures' directory, such as 0.3.0")
    parser.add_argument("binary", type=find_program, help="the goosefs binary of that release")
    parser.add_argument("families", nargs="*", choices=[*DEFAULT_FAMILIES, *archive.EARLY_FAMILIES])
    arguments = parser.parse_args()
    if reason := why_unavailable():
        parser.error(reason)
    os.environ["GOOSEFS_BIN"] = arguments.binary
    with (
        tempfile.TemporaryDirectory() as directory,
        Server("moto", Path(directory)) as store,
        ZooKeeper(Path(directory) / "zookeeper") as zookeeper,
    ):
        for family in arguments.families or DEFAULT_FAMILIES:
            write_family(arguments.release, arguments.binary, family, store, zookeeper.port)


if __name__ == "__main__":
    main()
