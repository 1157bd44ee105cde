"""The number of store requests for common operations, on each access path."""

import collections
import io
import os
import tarfile

import goosefs
import pyarrow.fs
import pytest

from freshness.support import keys, known, names, read
from stores.cluster import LONG_WINDOWS
from stores.listings import Computed, Listed, serve

LETTERS = {"HeadObject": "H", "ListObjects": "L", "GetObject": "G", "PutObject": "P", "CopyObject": "C"}
LETTERS |= {"DeleteObject": "D", "DeleteObjects": "D"}


def requests(proxy):
    """Returns the requests since the last call, as in "2H 1L"."""
    counts = collections.Counter(LETTERS[request.operation] for request in proxy.requests())
    proxy.clear()
    return " ".join(f"{counts[letter]}{letter}" for letter in "HLGPCD" if counts[letter])


class Official:
    def __init__(self, cluster, **_):
        self.fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})
        self.list = lambda: self.fs.list_status("/data/d")
        self.exists = lambda name: self.fs.exists(f"/data/d/{name}")
        self.read = lambda name: self.fs.read_file(f"/data/d/{name}")
        self.delete = lambda name: self.fs.delete(f"/data/d/{name}")
        self.rename = lambda old, new: self.fs.rename(f"/data/d/{old}", f"/data/d/{new}")

    def write(self, name):
        self.fs.write_file(f"/data/d/{name}", b"x", write_type=goosefs.WriteType.CacheThrough)


class Native:
    def __init__(self, cluster, **_):
        self.list = lambda: names(cluster, "/data/d")
        self.exists = lambda name: cluster.run("fs", "test", "-e", f"/data/d/{name}").returncode == 0
        self.read = lambda name: cluster.cli("fs", "cat", f"/data/d/{name}")
        self.write = lambda name: cluster.cli("fs", "touch", f"/data/d/{name}")
        self.delete = lambda name: cluster.cli("fs", "rm", f"/data/d/{name}")
        self.rename = lambda old, new: cluster.cli("fs", "mv", f"/data/d/{old}", f"/data/d/{new}")


class Gateway:
    def __init__(self, cluster, connect, **_):
        self.endpoint = connect(cluster)
        s3 = self.endpoint.client()
        self.list = lambda: keys(s3, Prefix="d/", Delimiter="/")
        self.exists = lambda name: self.endpoint.request("HEAD", f"/data/d/{name}").status == 200
        self.read = lambda name: read(s3, f"d/{name}")
        self.write = lambda name: s3.put_object(Bucket="data", Key=f"d/{name}", Body=b"x")
        self.delete = lambda name: s3.delete_object(Bucket="data", Key=f"d/{name}")
        self.copy = lambda old, new: s3.copy_object(Bucket="data", Key=f"d/{new}", CopySource=f"data/d/{old}")
        self.rename = lambda old, new: (self.copy(old, new), self.delete(old))


class Mounted:
    def __init__(self, cluster, start_mount, **_):
        top = start_mount(cluster) / "d"
        self.list = lambda: os.listdir(top)
        self.exists = lambda name: (top / name).exists()
        self.read = lambda name: (top / name).read_bytes()
        self.write = lambda name: (top / name).write_bytes(b"x")
        self.delete = lambda name: (top / name).unlink()
        self.rename = lambda old, new: (top / old).rename(top / new)


OPERATIONS = {
    "list again": lambda path: path.list(),
    "known name": lambda path: path.exists("a"),
    "missing name": lambda path: path.exists("missing"),
    "cold read": lambda path: path.read("b"),
    "warm read": lambda path: path.read("b"),
    "new file": lambda path: path.write("new"),
    "rename": lambda path: path.rename("new", "renamed"),
    "delete": lambda path: path.delete("renamed"),
}
# One column per operation. H is HEAD, L is LIST, G is GET, P is PUT, C is a copy and D a delete.
EXPECTED = {
    (Official, "default"): "-  | -  | 1H 1L | 1G    | - | 1H 1L 1P | 5H 1L 1C 1D | 1H 1D",
    (Official, "1h"): "     -  | -  | -     | 1G    | - | 1H 1L 1P | 5H 1L 1C 1D | 1H 1D",
    (Native, "default"): "  -  | -  | 1H 1L | 1G    | - | 1H 1L 1P | 6H 2L 1C 1D | 1H 1D",
    (Native, "1h"): "       -  | -  | -     | 1G    | - | 1H 1L 1P | 5H 1L 1C 1D | 1H 1D",
    (Gateway, "default"): " 1L | 1H | 1H 1L | 1G    | - | 1H 1L 1P | 4H 1L 1C 1D | 1D",
    (Gateway, "1h"): "      1L | 1H | -     | 1G    | - | 1P       | 3H 1C 1D    | 1D",
    (Mounted, "default"): " -  | -  | 1H 1L | 1G    | - | 1H 1L 1P | 6H 2L 1C 1D | 1H 1D",
    (Mounted, "1h"): "      -  | -  | -     | 1G    | - | 1P       | 5H 1L 1C 1D | 1H 1D",
}


@pytest.mark.parametrize("path, policy", EXPECTED, ids=lambda it: getattr(it, "__name__", it))
def test_requests_of_common_operations(start_cluster, bucket, proxy, connect, start_mount, path, policy):
    cluster = start_cluster(flags=["--freshness", policy], environment=LONG_WINDOWS)
    bucket.put_many({"d/a": b"x", "d/b": b"x"})
    client = path(cluster, connect=connect, start_mount=start_mount)
    client.list()
    proxy.clear()
    actual = {}
    for name, operation in OPERATIONS.items():
        operation(client)
        actual[name] = requests(proxy) or "-"
    assert actual == dict(zip(OPERATIONS, map(str.strip, EXPECTED[path, policy].split("|")), strict=True))


def test_a_missing_name_in_a_listed_directory_takes_one_round_trip(cluster, bucket, proxy):
    assert names(cluster, "/data") == []
    with proxy.hold() as held:
        command = cluster.spawn("fs", "test", "-e", "/data/missing")
        assert sorted(request.operation for request in held.wait(2)) == ["HeadObject", "ListObjects"]
        proxy.clear()
    assert command.wait() == 1 and proxy.requests() == []


@pytest.mark.parametrize("policy, per_file", [("default", 3), ("1h", 1)])
def test_requests_of_tar(start_cluster, bucket, proxy, start_mount, tmp_path, policy, per_file):
    mount, files = start_mount(start_cluster(flags=["--freshness", policy]), ""), 40
    with tarfile.open(tmp_path / "files.tar", "w") as archive:
        for number in range(files):
            member = tarfile.TarInfo(f"tree/file-{number}")
            member.size = 1
            archive.addfile(member, io.BytesIO(b"x"))
    mount.sh('tar -xf "$1"', tmp_path / "files.tar")
    assert len(bucket.contents()) == files
    assert len(proxy.requests()) <= per_file * files + 14, requests(proxy)


# The keys need three pages, and the first two end inside a directory.
DAYS = 700
PARTITIONS = [Listed(f"t/dt={day:03}/part-{part}") for day in range(DAYS) for part in range(3)]
WALKS = {
    "pyarrow": lambda arrow, **_: sum(
        it.is_file for it in arrow().get_file_info(pyarrow.fs.FileSelector("data/t", recursive=True))
    ),
    "gateway": lambda s3, **_: len(keys(s3, Prefix="t/")),
    "ls": lambda cluster, **_: len(names(cluster, "/data/t", "-R")) - DAYS,
    "forced ls": lambda cluster, **_: len(names(cluster, "/data/t", "-R", "-f")) - DAYS,
    "loadMetadata": lambda cluster, **_: (
        cluster.cli("fs", "loadMetadata", "-R", "-F", "/data/t") and len(known(cluster, "/data/t")) - DAYS
    ),
    "load job": lambda cluster, **_: (
        cluster.cli("fs", "distributedLoad", "--dryrun", "/data/t") and len(known(cluster, "/data/t")) - DAYS
    ),
    "os.walk": lambda mount, **_: sum(len(files) for _, _, files in os.walk(mount() / "t")),
}


@pytest.mark.parametrize("walk", WALKS)
def test_a_cold_tree_costs_about_one_listing_per_thousand_keys(cluster, proxy, gateway, s3, start_mount, walk):
    def arrow():
        options = {"access_key": gateway.key_id, "secret_key": gateway.secret, "region": "us-east-1"}
        return pyarrow.fs.S3FileSystem(endpoint_override=gateway.url, **options)

    # By default, a walk that takes a minute would also recheck what it has loaded.
    cluster.cli("ns", "setPolicy", "data", "--freshness", "1h")
    proxy.clear()
    serve(proxy, PARTITIONS)
    assert WALKS[walk](cluster=cluster, s3=s3, arrow=arrow, mount=lambda: start_mount(cluster, "")) == len(PARTITIONS)
    assert len(proxy.requests()) <= 14, requests(proxy)


@pytest.mark.parametrize("is_parent_listed", [False, True])
def test_a_walk_does_not_look_up_the_deleted_files_of_other_directories(cluster, bucket, proxy, is_parent_listed):
    deleted = [f"walk/c/{number}" for number in range(50)]
    for key in ["walk/a/f", "walk/b/f", *deleted]:
        bucket.put(key, b"x")
    fs = cluster.client()
    if is_parent_listed:
        fs.list_status("/data/walk")
    assert len(fs.list_status("/data/walk/c")) == len(deleted)
    bucket.client.delete_objects(Bucket=bucket.name, Delete={"Objects": [{"Key": key} for key in deleted]})
    proxy.clear()
    # A second unknown name gets a page of the parent, and the third directory of a walk gets a recursive page.
    for name in ["b", "a"]:
        assert [status.name for status in fs.list_status(f"/data/walk/{name}")] == ["f"]
    assert not [request for request in proxy.requests("HeadObject") if request.key in deleted]


def test_pages_and_narrow_prefixes_of_ten_million_keys_load_only_their_range(cluster, proxy, s3, start_mount):
    serve(proxy, Computed(10_000_000, lambda number: f"huge/part-{number:08}.bin"))

    def page(**options):
        return [it["Key"][10:18] for it in s3.list_objects_v2(Bucket="data", **options)["Contents"]]

    assert page(Prefix="huge/", MaxKeys=1) == ["00000000"] and len(proxy.requests("ListObjects")) <= 2
    proxy.clear()
    assert page(Prefix="huge/part-0765432") == [f"0765432{digit}" for digit in range(10)]
    assert page(Prefix="huge/", StartAfter="huge/part-09999998.bin", Delimiter="/") == ["09999999"]
    assert len(page(Prefix="huge/", StartAfter="huge/part-05")) == 1000
    assert requests(proxy) == "3L"
    with os.scandir(start_mount(cluster, "") / "huge") as entries:
        assert next(entries).name == "part-00000000.bin"
    assert len(proxy.requests()) <= 3 and len(known(cluster, "/data/huge")) <= 6000


def test_lookups_in_a_directory_share_its_listing(start_cluster, proxy):
    cluster = start_cluster(flags=["--freshness", "1h"])
    serve(proxy, [Listed(f"d/{number:03}") for number in range(200)])
    assert len(names(cluster, "/data/d")) == 200
    proxy.respond("HeadObject", "d/*", headers={"Content-Length": "1", "ETag": Listed("").etag})
    cluster.restart()
    fs = cluster.client()
    proxy.clear()
    assert all(fs.exists(f"/data/d/{number:03}") for number in range(200))
    assert requests(proxy) == "13H 1L"


def test_load_metadata_does_not_call_a_file_a_directory(cluster, bucket):
    bucket.put("d/f", b"x")
    for flags in [], ["-R", "-F"]:
        assert cluster.cli("fs", "loadMetadata", *flags, "/data/d/f") == "/data/d/f is loaded: 1 file\n"
        assert cluster.cli("fs", "loadMetadata", *flags, "/data/d") == "/data/d is loaded: 1 directory\n"
