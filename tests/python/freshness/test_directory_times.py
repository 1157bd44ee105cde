"""A directory of a bucket is dated by its objects, and its times show new names."""

import datetime
import importlib.machinery
import os

import pytest

from conftest import eventually
from freshness.support import documents, names
from stores.listings import Listed, serve

pytestmark = pytest.mark.shared_cluster

# The kernel caches names and attributes.
DEFAULT_OPTIONS = ""
WALKS = {
    "find": lambda mount: len(mount.sh("find tree -type f").split()),
    "os.walk": lambda mount: sum(len(files) for _, _, files in os.walk(mount / "tree")),
}


def days_ago(days):
    return (datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=days)).strftime("%Y-%m-%dT%H:%M:%S.000Z")


def serve_checkpoints(proxy, files):
    """Lists three checkpoints that are 9, 5 and 1 days old. Their names sort in another order."""
    ages = {"checkpoint-1000": days_ago(1), "checkpoint-800": days_ago(9), "checkpoint-900": days_ago(5)}
    serve(proxy, [Listed(f"run/{name}/{n:04}", modified=age) for name, age in ages.items() for n in range(files)])


def listings(proxy):
    return len(proxy.requests("ListObjects"))


def times(path):
    status = path.stat()
    return status.st_mtime_ns, status.st_ctime_ns


@pytest.mark.parametrize("freshness", ["default", "strict"])
def test_a_resumed_trainer_finds_its_oldest_checkpoint(start_cluster, start_mount, proxy, freshness):
    mount = start_mount(start_cluster(flags=["--freshness", freshness]), DEFAULT_OPTIONS)
    serve(
        proxy, [Listed("run/checkpoint-2/f", modified=days_ago(2)), Listed("run/checkpoint-4/f", modified=days_ago(1))]
    )
    assert os.listdir(mount / "run/checkpoint-4") == ["f"]
    checkpoints = sorted((mount / "run").glob("checkpoint-*"))
    assert len(checkpoints) == 2
    for time_of in [os.path.getmtime, os.path.getctime]:
        assert sorted(reversed(checkpoints), key=time_of) == checkpoints


@pytest.mark.parametrize(
    ("freshness", "files", "options"),
    [("default", 520, ""), ("default", 1100, "default_permissions"), ("strict", 520, ""), ("never", 520, "")],
)
def test_ls_and_find_sort_large_checkpoints_by_age(start_cluster, start_mount, proxy, freshness, files, options):
    mount = start_mount(start_cluster(flags=["--freshness", freshness]), options)
    serve_checkpoints(proxy, files)
    assert mount.sh("ls -t run").split() == ["checkpoint-1000", "checkpoint-900", "checkpoint-800"]
    assert mount.sh("find run -maxdepth 1 -mtime +7").split() == ["run/checkpoint-800"]


def test_the_command_line_sorts_large_checkpoints_by_age(cluster, proxy):
    serve_checkpoints(proxy, 520)
    by_age = names(cluster, "/data/run", "--sort", "lastModificationTime")
    assert by_age == ["checkpoint-800", "checkpoint-900", "checkpoint-1000"]
    # No names below the checkpoints were loaded.
    assert [it["length"] for it in documents(cluster.cli("fs", "ls", "--json", "/data/run"))] == [0, 0, 0]


def test_a_directory_that_is_only_looked_up_has_the_time_of_its_newest_object(cluster, start_mount, proxy):
    mount = start_mount(cluster, DEFAULT_OPTIONS)
    ages = {"a/first": 9, "a/last": 3, "b/deep/first": 9, "b/deep/last": 5}
    serve(proxy, [Listed(key, modified=days_ago(days)) for key, days in ages.items()])
    assert mount.sh("find a -maxdepth 0 -mtime 3; find b -maxdepth 0 -mtime 5").split() == ["a", "b"]


@pytest.mark.own_cluster
def test_a_listing_without_times_does_not_date_each_directory(cluster, start_mount, proxy):
    mount = start_mount(cluster, DEFAULT_OPTIONS)
    serve(proxy, [Listed(f"{directory:02}/{file:04}") for directory in range(20) for file in range(1000)])
    assert len(mount.sh("ls").split()) == 20
    assert listings(proxy) <= 3


def test_a_store_that_refuses_to_date_a_directory_is_not_asked_again(cluster, mount, proxy, bucket):
    bucket.put("top/d/f", b"x")
    assert os.listdir(mount / ".") == ["top"]
    proxy.refuse("ListObjects", where=lambda request: "delimiter" not in request.query)
    (mount / "top").stat()
    proxy.clear()
    (mount / "top").stat()
    assert not proxy.requests()


@pytest.mark.own_cluster
@pytest.mark.parametrize("walk", WALKS)
@pytest.mark.parametrize(("directories", "files", "listings_max"), [(300, 10, 10), (4, 1100, 11)])
def test_a_walk_does_not_pay_twice_for_a_directory(
    start_cluster, start_mount, proxy, walk, directories, files, listings_max
):
    # By default, a walk that takes a minute would also recheck what it has loaded.
    mount = start_mount(start_cluster(flags=["--freshness", "1h"]), DEFAULT_OPTIONS)
    serve(
        proxy, [Listed(f"tree/{directory:03}/{file:04}") for directory in range(directories) for file in range(files)]
    )
    assert WALKS[walk](mount) == directories * files
    assert listings(proxy) <= listings_max


@pytest.mark.parametrize("module", ["two.py", "two/__init__.py"])
@pytest.mark.parametrize("directory", ["code/", ""], ids=["subdirectory", "root"])
def test_a_running_python_finds_a_new_module(start_cluster, start_mount, bucket, directory, module):
    mount = start_mount(start_cluster(flags=["--freshness", "1s"]))
    bucket.put(f"{directory}one.py", b"pass")
    finder = importlib.machinery.FileFinder(str(mount / directory), (importlib.machinery.SourceFileLoader, [".py"]))
    assert finder.find_spec("one")
    assert not finder.find_spec("two")
    before = times(mount / directory)
    bucket.put(f"{directory}{module}", b"pass")
    eventually(lambda: finder.find_spec("two"), what="the new module")
    assert all(new > old for new, old in zip(times(mount / directory), before, strict=True))


def test_a_new_name_moves_the_times_of_a_directory_even_if_its_file_is_old(start_local, start_mount, tmp_path):
    cluster, code = start_local(), tmp_path / "store/code"
    code.mkdir(parents=True)
    cluster.cli("ns", "create", "data", f"file://{code.parent}", "--freshness", "strict")
    mount = start_mount(cluster)
    assert os.listdir(mount / "code") == []
    before = times(mount / "code")
    (code / "old.py").touch()
    os.utime(code / "old.py", (1000, 1000))
    assert all(new > old for new, old in zip(times(mount / "code"), before, strict=True))


def test_only_a_directory_that_the_mount_has_listed_is_listed_again(start_cluster, start_mount, bucket, proxy):
    cluster = start_cluster(flags=["--freshness", "strict"])
    mount = start_mount(cluster)
    bucket.put_many({"listed/f": b"x", "other/f": b"x"})
    assert os.listdir(mount / "listed") == names(cluster, "/data/other") == ["f"]
    proxy.clear()
    assert times(mount / "listed") and times(mount / "other")
    levels = proxy.requests("ListObjects", where=lambda request: "delimiter" in request.query)
    assert [request.query["prefix"] for request in levels] == ["listed/"]
