"""A new file whose host has died before its first commit does not hide an object that is later written at its key."""

import os

import pytest

from conftest import eventually

pytestmark = [pytest.mark.shared_cluster, pytest.mark.not_about_open]


def create_and_keep_open(mount, start_process, *names):
    writer = start_process(mount)
    for name in names:
        writer.write(writer.open(name, os.O_WRONLY | os.O_CREAT), b"unsaved")


def states(cluster, *flags):
    """Returns whether each file in /data is persisted, from one listing."""
    lines = cluster.cli("fs", "ls", *flags, "/data").splitlines()
    return {line.rsplit("/", 1)[1]: " PERSISTED" in line for line in lines}


@pytest.mark.parametrize("noticed_by", ["lookup", "listing"])
def test_a_dead_hosts_new_file_yields_to_an_object(
    start_cluster, bucket, proxy, start_mount, start_process, noticed_by
):
    cluster = start_cluster(flags=["--freshness", "strict"] if noticed_by == "lookup" else [])
    dead = start_mount(cluster, options="goosefs.fuse.session.timeout=2s")
    create_and_keep_open(dead, start_process, "rerun", "directory", "alone")
    create_and_keep_open(start_mount(cluster), start_process, "live")
    dead.kill()
    objects = {"rerun": b"result", "directory/f": b"part", "live": b"other"}
    bucket.put_many(objects)
    proxy.clear()

    if noticed_by == "lookup":
        eventually(lambda: cluster.cli("fs", "cat", "/data/rerun"), what="the session to expire")
    else:
        eventually(lambda: states(cluster, "-f")["rerun"], what="the session to expire")
    assert states(cluster, "-f") == {"rerun": True, "directory": True, "alone": False, "live": False}
    assert cluster.cli("fs", "cat", "/data/rerun") == "result"
    assert cluster.cli("fs", "cat", "/data/directory/f") == "part"
    assert cluster.cli("fs", "cat", "/data/live") == ""
    assert bucket.contents() == objects
    assert {request.method for request in proxy.requests()} <= {"GET", "HEAD"}
