"""Writes the `teams` family: ACLs, remembered rights, groups, limits, store capabilities and table rules."""

import contextlib
import dataclasses
import tempfile
from collections.abc import Iterator
from pathlib import Path

from conftest import eventually
from s3.gateway import Endpoint
from stores import quirks
from stores.cluster import UNRECORDED_ENDPOINT
from stores.proxy import Proxy
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket
from upgrade.archive import CENTURY, PARTS, Json
from upgrade.servers import Servers, Settings, local
from warehouse.support import FOLLOW, SECRET, DeltaLog, cached_partitions, secured_catalog

# An attachment stores its address, and each run has another port. The catalog therefore acts as the HTTP proxy.
CATALOG = "http://localhost:0"
MUST_CACHE = "-Dgoosefs.user.file.writetype.default=MUST_CACHE"
# Each file contains its name.
FILES = ["acl/file", "acl/masked", "team/old/private/file", "team/old/secret", "team/shared", "source"]
# The paths whose owner, group, mode and ACL are recorded.
ACL_PATHS = ["acl", "acl/file", "acl/masked", "team", "team/shared"]
# These have their own directory, because a listing would load them again.
FORGOTTEN_PATHS = ["team/old/private", "team/old/private/file", "team/old/secret"]


@dataclasses.dataclass
class Site:
    """The servers and their store, which refuses conditional writes."""

    servers: Servers
    bucket: Bucket
    proxy: Proxy


@contextlib.contextmanager
def site(binary: str, directory: Path, settings: Settings, bucket: Bucket) -> Iterator[Site]:
    tables = {part: f"s3://{bucket.name}/{part}/table" for part in PARTS}
    with Proxy(bucket.server.port) as proxy, secured_catalog(tables) as catalog:
        quirks.refuse_conditions(proxy)
        environment = Endpoint(proxy.server_port, ACCESS_KEY, SECRET_KEY).variables()
        environment |= {"http_proxy": catalog, "no_proxy": "127.0.0.1"}
        with local(binary, directory, settings, environment) as servers:
            yield Site(servers, bucket, proxy)


def fill_store(bucket: Bucket, part: str) -> DeltaLog:
    """Writes the objects of a part, which the archive does not contain. Returns the log of its table."""
    bucket.put_many({f"{part}/{name}": name.encode() for name in FILES})
    log = DeltaLog(lambda name, data: bucket.put(f"{part}/table/{name}", data))
    log.commit("1/a", "2/a")
    return log


class TeamsPart:
    """Fills one namespace. The names of its users and groups start with its own."""

    def __init__(self, site: Site, name: str) -> None:
        self.servers = site.servers
        self.cli = site.servers.cli
        self.bucket = site.bucket
        self.name = name
        self.top = f"/{name}"

    def write(self) -> Json:
        """Writes every feature, and returns the values that the release reported."""
        fill_store(self.bucket, self.name)
        uri = f"s3://{self.bucket.name}/{self.name}/"
        self.cli("ns", "create", self.name, uri, UNRECORDED_ENDPOINT, "--freshness", CENTURY)
        self.write_users()
        self.write_acls()
        rights = {path: self.cli("fs", "getfacl", f"{self.top}/{path}") for path in ACL_PATHS + FORGOTTEN_PATHS}
        self.cli("fs", "rm", "-R", "--goosefsOnly", f"{self.top}/team/old/private", f"{self.top}/team/old/secret")
        self.write_limits()
        self.write_tables()
        return {"bucket": self.bucket.name, "rights": rights, "capabilities": self.write_capabilities()}

    def write_users(self) -> None:
        crew = f"{self.name}-crew"
        self.cli("group", "add", crew, *(f"{self.name}-{user}" for user in ["owner", "member", "former", "disabled"]))
        self.cli("group", "remove", crew, f"{self.name}-former")
        self.cli("user", "disable", f"{self.name}-disabled")

    def write_acls(self) -> None:
        guest = f"user:{self.name}-guest"
        self.cli("fs", "setfacl", "-R", "-m", f"{guest}:rX,other::---,default:{guest}:rwx", f"{self.top}/acl")
        self.cli("fs", "setfacl", "-m", "mask::--x", f"{self.top}/acl/masked")
        self.cli("fs", "chmod", "1750", f"{self.top}/acl")
        self.cli("fs", "grant", f"{self.name}-owner:{self.name}-crew", f"{self.top}/team", "--reader", guest)
        self.cli("fs", "chmod", "600", f"{self.top}/team/old/secret")
        self.cli("fs", "chmod", "700", f"{self.top}/team/old/private")
        self.cli("fs", "setfacl", "-m", "user:auditor:r", f"{self.top}/team/old/private/file")

    def write_limits(self) -> None:
        """The member has 17 unevictable bytes: a file of 6, and a pin on 11 that belong to another user."""
        member = f"{self.name}-member"
        self.cli("limit", "set", "--user", member, "--unevictable", 20, "--jobs", 3)
        self.cli("limit", "set", "--ns", self.name, "--bandwidth", "1GB", "--requests", 9000, "--store-requests", 8000)
        if self.name == PARTS[0]:
            self.cli("limit", "set", "--cluster", "--store-bandwidth", "2GB")
        else:
            self.cli("limit", "set", "--default-user", "--jobs", 5)
        self.cli("fs", "cp", f"{self.top}/source", f"{self.top}/team/cached", MUST_CACHE, user=member)
        self.cli("fs", "pin", f"{self.top}/team/shared", user=member)
        self.cli("fs", "load", f"{self.top}/team/shared")

    def write_tables(self) -> None:
        with tempfile.NamedTemporaryFile("w") as secret:
            print(f"credential=id:{SECRET}", file=secret, flush=True)
            # The other part's table may not be mounted yet.
            options = ["--db", self.name, "--secret-file", secret.name, "--ignore-sync-errors"]
            self.cli("table", "attachdb", "iceberg", CATALOG, "sales", *options)
        table = f"{self.top}/table"
        self.cli("table", "load", table, *FOLLOW, "-p", "day<9")
        eventually(lambda: cached_partitions(self.cli, table) == ["day=2"], what="the rule to load a partition")

    def write_capabilities(self) -> Json:
        self.cli("fs", "cp", f"{self.top}/source", f"{self.top}/uploaded", MUST_CACHE)
        self.cli("fs", "persist", f"{self.top}/uploaded")
        recorded: Json = eventually(lambda: capabilities(self.servers, self.name), what="the refusal to be recorded")
        return recorded


def capabilities(servers: Servers, part: str) -> Json:
    stores = servers.document("fsadmin", "doctor", "capabilities")["capabilities"]
    return next((store for store in stores if store["mount"] == f"/{part}"), {})
