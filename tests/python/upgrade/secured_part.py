"""Writes packs, freshness policies, sessions and locks, a drain, a relayed upload, tokens and revocations."""

import contextlib
import json
import os

from conftest import eventually
from fuse.mount import Mount
from fuse.process import Process
from s3.gateway import Upload
from stores.cluster import UNRECORDED_ENDPOINT
from stores.s3 import Bucket
from upgrade.archive import FIRST_PART, STORES, Json
from upgrade.secured_group import ACTIVE_WORKER, DRAINED_WORKERS, MovableGroup
from upgrade.servers import store_uri

USER = "bob"
# The largest has as many bytes as a pack accepts.
PACKED_FILES = {"byte": "1", "pinned": "p" * 4096, "freed": "f" * 100, "largest": "0123456789abcdef" * 8192}
POLICIES = ("strict", "never", "1h")
RETIRED = "/.goosefs.system/retired"


class SecuredPart:
    """Fills the namespaces whose names start with `name`. Mounts that must outlive the master are added to `mounts`."""

    def __init__(self, group: MovableGroup, name: str, bucket: Bucket, mounts: contextlib.ExitStack) -> None:
        self.group = group
        self.name = name
        self.bucket = bucket
        self.mounts = mounts
        self.top = f"/{name}-secured"

    def write(self) -> Json:
        """Returns the values that the tests cannot know."""
        self.drain()
        self.create_namespace("secured", PACKED_FILES | dict.fromkeys(["locked", "short", "replaced"], "old"))
        self.write_packs()
        self.write_policies()
        return {
            "upload": self.open_upload(),
            "tokens": self.write_tokens(),
            "certificate": self.revoke_certificate(),
            "sessions": self.open_sessions(),
            "mode": self.group.document("fs", "stat", f"/{self.name}-upload")["mode"],
        }

    def create_namespace(self, suffix: str, files: dict[str, str], *flags: str) -> None:
        name = f"{self.name}-{suffix}"
        store = self.group.directory / STORES / name
        store.mkdir(parents=True)
        for key, content in files.items():
            (store / key).write_text(content)
        self.group.run("ns", "create", name, store_uri(name), *flags)
        self.group.run("fs", "ls", f"/{name}")

    def drain(self) -> None:
        self.group.start_workers(DRAINED_WORKERS[self.name])
        self.group.manage_worker("drain", DRAINED_WORKERS[self.name], "--wait")

    def write_packs(self) -> None:
        """Also leaves an empty slot between two blocks."""
        cache = self.group.directory / ACTIVE_WORKER
        own_files = set(cache.rglob("*.data"))
        for name in PACKED_FILES:
            self.group.run("fs", "load", f"{self.top}/{name}")
        self.group.run("fs", "pin", f"{self.top}/pinned")
        self.group.run("fs", "free", f"{self.top}/freed")
        assert set(cache.rglob("*.data")) <= own_files, "every block must be in a pack"

    def write_policies(self) -> None:
        for policy in POLICIES:
            self.create_namespace(policy, {"old": "old"}, "--freshness", policy)

    def open_upload(self) -> Json:
        name = f"{self.name}-upload"
        self.group.run("ns", "create", name, f"s3://{self.bucket.name}/{self.name}/", UNRECORDED_ENDPOINT)
        self.group.run("fs", "chown", USER, f"/{name}")
        key = self.group.document("s3key", "create", USER)
        upload = Upload(self.group.s3(key), "relayed", name).put(1, FIRST_PART)
        (stored,) = self.bucket.client.list_multipart_uploads(Bucket=self.bucket.name, Prefix=self.name)["Uploads"]
        return {
            "key": key,
            "at": upload.at,
            "etag": upload.parts[1],
            "inStore": {"Bucket": self.bucket.name, "Key": stored["Key"]},
            "idInStore": stored["UploadId"],
        }

    def write_tokens(self) -> Json:
        create = ("token", "create", "--user", USER, "--lifetime", "3650d")
        tokens = {name: self.group.document(*create) for name in ["valid", "revoked", "parent"]}
        parent = self.group.user_with({"goosefs.security.token": tokens["parent"]["token"]})
        tokens["child"] = json.loads(parent.cli("token", "create", "--json"))
        self.group.run("token", "revoke", tokens["revoked"]["id"])
        return tokens

    def revoke_certificate(self) -> Json:
        self.group.run("cert", "revoke", self.group.authority.issue(self.name))
        return next(it for it in self.group.documents("cert", "ls") if it["name"] == self.name)

    def open_sessions(self) -> Json:
        """Holds locks and a replaced generation in a long session, and one lock in a short session."""
        holder = self.start_process("10min")
        locked = holder.open("locked", os.O_RDWR)
        holder.lock(locked, "flock", "shared")
        holder.lock(locked, "posix", "exclusive", 10, 30)
        holder.unlock(locked, "posix", 20, 10)
        holder.read_all(holder.open("replaced", os.O_RDONLY))
        replaced = self.group.document("fs", "stat", f"{self.top}/replaced")["fileId"]

        other = self.start_process("5s")
        other.write_file("replaced", b"newer")
        other.lock(other.open("short", os.O_RDWR), "flock")
        retired = eventually(
            lambda: [it for it in self.group.documents("fs", "ls", RETIRED) if it["fileId"] == replaced]
        )
        return {"locks": self.group.locks(f"{self.top}/locked"), "retired": retired[0]["path"]}

    def start_process(self, session_timeout: str) -> Process:
        options = f"goosefs.fuse.session.timeout={session_timeout}"
        mount = self.mounts.enter_context(Mount(self.group, self.top, options, site=self.group.admin.site.path))
        process: Process = self.mounts.enter_context(Process(mount))
        # Without a master, the process could not close its files.
        self.mounts.callback(mount.kill)
        return process
