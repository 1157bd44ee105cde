"""Upgrading a master that was killed while an earlier release was renaming or deleting.

The first release did not record which object versions it meant, and other programs may have written since. So the new
release deletes nothing, copies only where the target is absent, and reports the leftovers. Later releases record the
versions, and the new one finishes their work.
"""

import os

import pytest

from conftest import eventually
from prerequisites import prepare

pytestmark = pytest.mark.full

DELETES = ("DeleteObject", "DeleteObjects")


@pytest.fixture(params=["second-release", "third-release", "fourth-release", "fifth-release", "previous-release"])
def earlier_binary(request):
    """The binary of each release that records the versions."""
    return prepare(request.param)


def parts(directory):
    return {f"{directory}/part-{index}": f"part {index}".encode() for index in range(6)}


def kill_during(cluster, held, *command):
    """Runs `command` until the proxy holds one of its requests, then kills both the command and the server."""
    caller = cluster.spawn(*command)
    held.wait()
    caller.kill()
    cluster.kill()
    held.discard()


def upgrade(cluster, proxy):
    proxy.clear()
    cluster.binary = os.environ["GOOSEFS_BIN"]
    cluster.start()


def upgrade_and_wait_for_leftovers(cluster, proxy, directory):
    upgrade(cluster, proxy)
    eventually(lambda: directory in cluster.run("fsadmin", "doctor").stdout, 120, f"doctor to report {directory}")


def test_a_rename_of_the_first_release_only_finishes_its_copies(bucket, proxy, start_cluster, first_binary):
    bucket.put_many(parts("staging"))
    cluster = start_cluster(binary=first_binary)
    cluster.cli("fs", "ls", "/data/staging")
    kill_during(cluster, proxy.hold("CopyObject", "*/part-2"), "fs", "mv", "/data/staging", "/data/published")
    bucket.put("published/part-4", b"written by another program")
    before = bucket.contents()
    assert "published/part-2" not in before

    upgrade_and_wait_for_leftovers(cluster, proxy, "staging")
    assert bucket.contents() == parts("published") | before
    assert cluster.cli("fs", "cat", "/data/published/part-2") == "part 2"
    assert proxy.requests(DELETES) == []


def test_a_recursive_delete_of_the_first_release_deletes_nothing(bucket, proxy, start_cluster, first_binary):
    bucket.put_many(parts("expired"))
    cluster = start_cluster(binary=first_binary)
    cluster.cli("fs", "ls", "/data/expired")
    kill_during(cluster, proxy.hold(DELETES), "fs", "rm", "-R", "/data/expired")
    bucket.put("expired/rerun", b"written by another program")

    upgrade_and_wait_for_leftovers(cluster, proxy, "expired")
    assert cluster.cli("fs", "cat", "/data/expired/rerun") == "written by another program"
    assert bucket.contents() == parts("expired") | {"expired/rerun": b"written by another program"}
    assert proxy.requests(DELETES) == []


def test_a_rename_of_a_later_release_finishes(bucket, proxy, start_cluster, earlier_binary):
    bucket.put_many(parts("staging"))
    cluster = start_cluster(binary=earlier_binary)
    held = proxy.hold("CopyObject", "*/part-2")
    # The command keeps running, because a rename whose caller has gone may be rolled back.
    move = cluster.spawn("fs", "mv", "/data/staging", "/data/published")
    held.wait()
    eventually(lambda: len(bucket.contents("published/")) == 5, 60, "the other copies")
    cluster.kill()
    held.discard()
    newer = {"staging/rerun": b"written by another program"}
    bucket.put_many(newer)

    upgrade(cluster, proxy)
    assert move.wait(120) == 0, move.stderr.read()
    assert bucket.contents() == parts("published") | newer
    assert [request.key for request in proxy.requests("CopyObject", "*/part-*")] == ["published/part-2"]
    assert cluster.cli("fs", "cat", "/data/published/part-2") == "part 2"


def test_a_recursive_delete_of_a_later_release_finishes(bucket, proxy, start_cluster, earlier_binary):
    bucket.put_many(parts("expired"))
    cluster = start_cluster(binary=earlier_binary)
    kill_during(cluster, proxy.hold(DELETES, "*/part-*"), "fs", "rm", "-R", "/data/expired")
    assert bucket.contents() == parts("expired")
    newer = dict.fromkeys(["expired/rerun", "expired/part-1"], b"written by another program")
    bucket.put_many(newer)

    upgrade(cluster, proxy)
    # Creating a name waits for the operation that has reserved its directory.
    cluster.cli("fs", "mkdir", "/data/expired/probe")
    assert bucket.contents() == newer
    assert cluster.cli("fs", "cat", "/data/expired/part-1") == "written by another program"
