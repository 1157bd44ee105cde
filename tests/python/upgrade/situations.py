"""Writes and opens the families that hold one situation of a cluster or a mount, with the objects of its bucket."""

import contextlib
import dataclasses
import email.utils
import getpass
import re
import socket
import tempfile
import urllib.parse
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from goosefs import WriteType

from conftest import eventually
from fuse.account import Account
from fuse.test_put_back import FILES, Home
from fuse.test_state import PRIVATE, fill
from s3.gateway import Endpoint, Upload, local_port
from s3.test_tags import AT, ENCODED
from stores.cluster import Cluster
from stores.proxy import Proxy, Request
from stores.s3 import Bucket, Server
from teams.test_rights import SECRET_PATH, put_again, put_private, rights
from upgrade import archive, store_mount
from upgrade.archive import CENTURY, FIRST_PART, Json
from upgrade.servers import SETTINGS
from upgrade.store_mount import ENDPOINT, HOLDER_FILE, SMALL_JOURNAL, STATES, TRANSIENT_FILES

DELETES = ("DeleteObject", "DeleteObjects")
DIRECTORIES = ("copying", "copied", "expired", "listed")
OUTSIDE_CONTENT = b"written by another program"
SMALL_FILES = {f"set/{number}": f"{number:4}".encode() * 1024 for number in range(300)}
ONLY_COPY = b"the only copy"
STATE_DIRECTORY = "small"


class DatingProxy(store_mount.HttpProxy):
    """Reports the archived times of objects that were uploaded again, because a recorded version includes its time."""

    def __init__(self, port: int, times: dict[str, str]) -> None:
        super().__init__(port)
        self.times = {key: datetime.fromisoformat(time) for key, time in times.items()}

    def exchange(self, method: str, target: str, headers: Any, body: bytes) -> Any:
        request = Request(method, target.removeprefix(ENDPOINT), headers, body)
        if request.operation in ("PutObject", "CopyObject"):
            self.times.pop(request.key, None)
        status, response_headers, response = super().exchange(method, target, headers, body)
        if request.operation == "ListObjects":
            response = re.sub(r"<Contents>.*?</Contents>", self.date_entry, response.decode(), flags=re.S).encode()
        elif time := self.times.get(request.key):
            date = email.utils.format_datetime(time, usegmt=True)
            response_headers = [
                (name, date if name.lower() == "last-modified" else it) for name, it in response_headers
            ]
        return status, response_headers, response

    def date_entry(self, entry: re.Match[str]) -> str:
        (key,) = re.findall(r"<Key>(.*?)</Key>", entry[0])
        time = self.times.get(urllib.parse.unquote(key))
        return re.sub(r"(?<=<LastModified>)[^<]*", f"{time:%FT%T.000Z}", entry[0]) if time else entry[0]


@dataclasses.dataclass
class Site:
    """A cluster that serves `bucket` at /data."""

    cluster: Cluster
    bucket: Bucket
    proxy: Proxy


@contextlib.contextmanager
def site(binary: str, directory: Path, bucket: Bucket, times: dict[str, str]) -> Iterator[Site]:
    # The upload must be open, however old the archive is.
    settings = SETTINGS | {"goosefs.master.staging.lifetime": CENTURY}
    with DatingProxy(bucket.server.port, times) as proxy:
        environment = {"http_proxy": proxy.endpoint, "no_proxy": "127.0.0.1"}
        with contextlib.closing(Cluster(directory, settings, environment, binary)) as cluster:
            yield Site(cluster.start(), bucket, proxy)


def parts(directory: str) -> dict[str, bytes]:
    return {f"{directory}/part-{index}": f"part {index}".encode() for index in range(6)}


def interrupt(site: Site) -> Json:
    """Leaves a rename that copies, a rename that deletes its source, a recursive delete and a listing."""
    cluster = site.cluster
    for directory in DIRECTORIES:
        site.bucket.put_many(parts(directory))
    for directory in DIRECTORIES:
        cluster.cli("fs", "ls", f"/data/{directory}")

    def is_whole_page(request: Request) -> bool:
        """The lookup of a directory is a listing too."""
        return int(request.query.get("max-keys", 1000)) > 100

    for held, command in [
        (site.proxy.hold("CopyObject", "published/part-2"), ["mv", "/data/copying", "/data/published"]),
        (site.proxy.hold(DELETES, "copied/part-*"), ["mv", "/data/copied", "/data/moved"]),
        (site.proxy.hold(DELETES, "expired/part-*"), ["rm", "-R", "/data/expired"]),
        (site.proxy.hold("ListObjects", "listed/", is_whole_page), ["ls", "-f", "/data/listed"]),
    ]:
        cluster.spawn("fs", *command)
        held.wait()
    eventually(lambda: len(site.bucket.contents("published/")) == 5, what="the other copies")
    cluster.kill()
    outside_keys = ["published/part-4", "copied/rerun", "expired/rerun", "expired/part-1"]
    site.bucket.put_many(dict.fromkeys(outside_keys, OUTSIDE_CONTENT))
    return {}


def use_gateway(site: Site) -> Json:
    """Leaves an open multipart upload, and an object with tags."""
    endpoint = Endpoint.create_key(site.cluster.cli, local_port(site.cluster), getpass.getuser())
    s3 = endpoint.client()
    s3.put_object(**AT, Tagging=ENCODED)
    upload = Upload(s3, "k").put(1, FIRST_PART)
    return {"key": [endpoint.key_id, endpoint.secret], "upload": upload.at, "etag": upload.parts[1]}


def load_small_files(site: Site) -> Json:
    site.bucket.put_many(SMALL_FILES)
    site.cluster.cli("fs", "distributedLoad", "/data/set")
    site.cluster.stop()
    return {}


def set_rights(site: Site) -> Json:
    put_private(site.cluster, site.bucket)
    site.cluster.cli("fs", "chown", "carol:staff", "/data/hr")
    put_again(site.cluster, site.bucket, "hr/plain")
    paths = ["/data", "/data/hr", "/data/hr/plain", "/data/hr/2026", SECRET_PATH]
    return {"rights": {path: rights(site.cluster, path) for path in paths}}


def write_unevictable_files(site: Site) -> Json:
    fs = site.cluster.client()
    fs.write_file("/data/cached", bytes(600), write_type=WriteType.MustCache)
    fs.write_file("/data/pinned", bytes(300), write_type=WriteType.CacheThrough)
    site.cluster.cli("fs", "pin", "/data/pinned")
    site.cluster.stop()
    return {}


def mount_and_fill(home: Home, bucket: Bucket, *flags: str) -> Path:
    bucket.put("hr/f", PRIVATE)
    mount = home.account.mount(home.uri, SMALL_JOURNAL, *flags)
    fill(home.account, mount)
    return Path(mount.path)


def use_own_state_directory(home: Home, bucket: Bucket) -> None:
    home.account.cli("umount", mount_and_fill(home, bucket, "--state-dir", STATE_DIRECTORY))


def write_only_to_the_cache(home: Home, bucket: Bucket) -> None:
    """Releases before 0.7.0 leave the file `note` only in the cache."""
    user = home.account
    mount = mount_and_fill(home, bucket)
    (user.home / "note").write_bytes(ONLY_COPY)
    variables = {"GOOSEFS_WRITE_TYPE": "MUST_CACHE"}
    user.run("fs", "copyFromLocal", "note", f"file://{mount}/note", variables=variables).check_returncode()
    user.cli("umount", mount)
    assert bucket.keys() == ["hr/f"]


def cache_one_directory(home: Home, bucket: Bucket) -> None:
    bucket.put_many(FILES)
    # In 0.5.0, `fs load` takes a path on a mount, but `fs ls` does not.
    with home.mounted(SMALL_JOURNAL) as mount:
        home.account.cli("fs", "load", mount / "kept")


def put_state_back(home: Home, bucket: Bucket) -> None:
    """Leaves a cache with files that the state has never known."""
    cache_one_directory(home, bucket)
    home.copy_state("older")
    home.cache("alice", SMALL_JOURNAL)
    home.put_back("older")


CLUSTERS: dict[str, Callable[[Site], Json]] = {
    "interrupted": interrupt,
    "gateway": use_gateway,
    "small_files": load_small_files,
    "rights": set_rights,
    "unevictable": write_unevictable_files,
}
HOMES: dict[str, Callable[[Home, Bucket], None]] = {
    "state_dir": use_own_state_directory,
    "never_uploaded": write_only_to_the_cache,
    "cached": cache_one_directory,
    "put_back": put_state_back,
}


def path(release: str, family: str) -> Path:
    (kind,) = archive.FAMILIES[family]
    return archive.path(release, kind, family)


@contextlib.contextmanager
def home(binary: str, directory: Path, bucket: Bucket) -> Iterator[Home]:
    with store_mount.account(binary, directory, bucket.server) as (user, proxy):
        yield Home(user, f"s3://{bucket.name}", proxy)


def write(binary: str, family: str, bucket: Bucket, target: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="goosefs-fixture-", dir="/tmp") as name:
        directory = Path(name)
        expected: Json = {}
        if family in CLUSTERS:
            with site(binary, directory, bucket, {}) as started:
                started.cluster.mount("data", f"s3://{bucket.name}/", ENDPOINT)
                expected = CLUSTERS[family](started)
        else:
            with home(binary, directory, bucket) as user:
                HOMES[family](user, bucket)
        expected["bucket"] = bucket.name
        expected["objects"] = {key: bucket.get(key).decode() for key in bucket.keys()}
        expected["times"] = {key: bucket.head(key)["LastModified"].isoformat() for key in bucket.keys()}
        # Outside the default place, the site file names the directory in which the state was created.
        excluded = ("./bin", "./mnt", "./older", "*.pem", "fuse.log", *(f"./{STATES}/*/{it}" for it in TRANSIENT_FILES))
        archive.pack(directory, expected, target, excluded)


def restore_bucket(server: Server, expected: Json) -> Bucket:
    bucket = Bucket(server, expected["bucket"])
    # An earlier test may have opened the same archive.
    for key in bucket.keys():
        bucket.delete(key)
    bucket.put_many({key: content.encode() for key, content in expected["objects"].items()})
    return bucket


def move_in(user: Account, bucket: Bucket) -> None:
    """Makes an unpacked home directory look as if its store had been mounted here, on this host."""
    if not (user.home / STATE_DIRECTORY).exists():
        store_mount.rename_for(user.home, bucket, f"s3://{bucket.name}")
    for file in user.home.rglob(HOLDER_FILE):
        file.write_text(f"{socket.gethostname()}:{user.home.resolve()}/mnt\n")
