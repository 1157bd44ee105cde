"""Writes the `claims` family: placeholders, edits, private directories, and the identities of stores."""

import contextlib
import dataclasses
import os
from collections.abc import Iterator
from pathlib import Path

from conftest import eventually
from fuse.conftest import NO_PERIODIC_COMMITS
from fuse.mount import Mount
from fuse.process import Process
from stores.cluster import store_flags
from stores.proxy import Proxy
from stores.s3 import Bucket
from upgrade import archive
from upgrade.archive import CENTURY, PARTS, STORES, USER, Json
from upgrade.servers import Servers, Settings, local, shared, store_uri
from upgrade.store_mount import ENDPOINT, OTHER_ENDPOINT, HttpProxy

EDITED = "edited"
ORIGINAL_CONTENT = b"kept and cut"
EDITED_CONTENT = b"kept"
# The placeholders of a session that has ended, and of one that is still open.
ABANDONED = "abandoned"
CLAIMED = "claimed"
# The gateway has emptied both private directories. `mkdir` has brought the second back.
EMPTIED = "emptied"
RESTORED = "restored"
# A rename has copied this directory, and has failed to delete it.
LEFT = "left"
LEFT_MODES = {"public": "644", "secret": "600"}
# The only entry of a local store.
LOCAL_FILE = "file"
RECORDED = "recorded the directory of a local store"


@dataclasses.dataclass
class Site:
    """The servers and their store."""

    servers: Servers
    bucket: Bucket
    proxy: Proxy
    # Only a master with peers records the directories of its local stores.
    has_peers: bool

    def shared_master_log(self) -> str:
        return (self.servers.directory / "master0.log").read_text(errors="replace")


@contextlib.contextmanager
def site(
    binary: str, directory: Path, settings: Settings, bucket: Bucket, zookeeper_port: int | None
) -> Iterator[Site]:
    """Runs a master in ZooKeeper mode, or else a single one."""
    with HttpProxy(bucket.server.port) as proxy:
        environment = {"http_proxy": proxy.endpoint, "no_proxy": "127.0.0.1"}
        if zookeeper_port is None:
            cluster = local(binary, directory, settings | archive.metastore("HEAP"), environment)
        else:
            cluster = shared(binary, directory, settings, zookeeper_port, environment)
        with cluster as servers:
            yield Site(servers, bucket, proxy, has_peers=zookeeper_port is not None)


def local_name(part: str) -> str:
    return f"{part}-local"


def twin_name(part: str) -> str:
    return f"{part}-twin"


def fill_store(bucket: Bucket, part: str) -> None:
    """Writes the objects that a part has left, which the archive does not contain."""
    objects = {EDITED: EDITED_CONTENT, f"{RESTORED}/": b""}
    objects |= {f"{directory}/{name}": name.encode() for directory in [LEFT, "moved"] for name in LEFT_MODES}
    bucket.put_many({f"{part}/{name}": content for name, content in objects.items()})


class ClaimsPart:
    """Fills the namespaces whose names start with `name`. Mounts that must outlive the master are added to `mounts`."""

    def __init__(self, site: Site, name: str, mounts: contextlib.ExitStack) -> None:
        self.site = site
        self.servers = site.servers
        self.cli = site.servers.cli
        self.name = name
        self.mounts = mounts
        self.top = f"/{name}"

    def write(self) -> Json:
        """Writes every feature, and returns the values that the release reported."""
        self.create_namespaces()
        self.use_local_store()
        self.fail_to_rename()
        rights = self.write_private_directories()
        self.write_through_mounts()
        return {"bucket": self.site.bucket.name, "rights": rights}

    def create_namespaces(self) -> None:
        objects = {EDITED: ORIGINAL_CONTENT} | {f"{LEFT}/{name}": name.encode() for name in LEFT_MODES}
        self.site.bucket.put_many({f"{self.name}/{name}": content for name, content in objects.items()})
        uri = f"s3://{self.site.bucket.name}/{self.name}/"
        for name, endpoint in [(self.name, ENDPOINT), (twin_name(self.name), OTHER_ENDPOINT)]:
            self.cli("ns", "create", name, uri, *store_flags(endpoint), "--freshness", CENTURY)
        self.cli("fs", "loadMetadata", "-R", self.top)
        self.cli("fs", "chmod", "777", self.top)

    def use_local_store(self) -> None:
        name = local_name(self.name)
        store = self.servers.directory / STORES / name
        store.mkdir(parents=True)
        (store / LOCAL_FILE).touch()
        self.cli("ns", "create", name, store_uri(name))
        self.cli("fs", "ls", f"/{name}")
        if self.site.has_peers:
            count = PARTS.index(self.name) + 1
            eventually(lambda: self.site.shared_master_log().count(RECORDED) >= count, what="the directory's record")

    def fail_to_rename(self) -> None:
        for name, mode in LEFT_MODES.items():
            self.cli("fs", "chmod", mode, f"{self.top}/{LEFT}/{name}")
        with self.site.proxy.refuse(("DeleteObject", "DeleteObjects")):
            self.cli("fs", "mv", f"{self.top}/{LEFT}", f"{self.top}/moved", status=1)

    def write_private_directories(self) -> Json:
        """Returns the rights that the directories had."""
        s3 = self.servers.endpoint(self.servers.document("s3key", "create", USER)).client()
        rights = {}
        for name in [EMPTIED, RESTORED]:
            path = f"{self.top}/{name}"
            s3.put_object(Bucket=self.name, Key=f"{name}/")
            self.cli("fs", "chown", f"{USER}:crew", path)
            self.cli("fs", "chmod", "700", path)
            rights[name] = self.cli("fs", "getfacl", path)
            s3.delete_object(Bucket=self.name, Key=f"{name}/")
            assert path not in self.cli("fs", "ls", self.top)
        self.cli("fs", "mkdir", f"{self.top}/{RESTORED}", user=USER)
        return rights

    def write_through_mounts(self) -> None:
        def locks() -> list[Json]:
            found: list[Json] = self.servers.document("fsadmin", "locks")["locks"]
            return found

        survivor = self.start_process("10min")
        survivor.truncate(EDITED, len(EDITED_CONTENT))
        survivor.open(CLAIMED, os.O_WRONLY | os.O_CREAT)

        victim = self.start_process("2s")
        victim.open(ABANDONED, os.O_WRONLY | os.O_CREAT)
        # The lock shows how long the session lasts.
        victim.lock(victim.open(EDITED, os.O_RDONLY), "flock")
        assert locks()
        victim.mount.kill()
        eventually(lambda: not locks(), what="the session to end")

    def start_process(self, session_timeout: str) -> Process:
        options = f"goosefs.fuse.session.timeout={session_timeout},{NO_PERIODIC_COMMITS}"
        mount = self.mounts.enter_context(Mount(self.servers, self.top, options))
        process: Process = self.mounts.enter_context(Process(mount))
        # Without a master, the process could not close its files.
        self.mounts.callback(mount.kill)
        return process
