"""The three TTL actions, and the files that each must spare."""

import os

import pytest
from goosefs import WriteType

from conftest import eventually
from freshness.support import await_round, is_cached, known, metric, start_sync


@pytest.fixture
def cluster(start_cluster):
    return start_cluster({"goosefs.master.ttl.checker.interval": "100ms"})


def await_check(cluster):
    await_round(lambda: metric(cluster, "TtlChecks"))


@pytest.mark.parametrize(
    ("action", "synced"), [(None, False), ("delete_only_goosefs", False), ("delete_only_goosefs", True)]
)
def test_other_actions_than_delete_keep_the_object_and_the_only_copy(cluster, fs, bucket, action, synced):
    fs.write_file("/data/stored", b"stored", write_type=WriteType.CacheThrough)
    fs.write_file("/data/cached", b"only copy", write_type=WriteType.MustCache)
    eventually(lambda: is_cached(cluster, "/data/stored"))
    if synced:
        start_sync(cluster, "/data")
    cluster.cli("ns", "setTtl", *(["--action", action] if action else []), "data", 1)
    await_check(cluster)
    assert not is_cached(cluster, "/data/stored")
    assert ("stored" in known(cluster)) == (action is None or synced)
    assert bucket.contents() == {"stored": b"stored"}
    assert fs.read_file("/data/cached") == b"only copy"


def test_delete_follows_the_nearest_rule_and_stays_in_its_mount(cluster, bucket):
    bucket.put_many(dict.fromkeys(["other", "tmp/keep/f", "tmp/pinned", *(f"tmp/a/{n}" for n in range(40))], b"x"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    cluster.cli("fs", "pin", "/data/tmp/pinned")
    cluster.cli("fs", "setTtl", "--action", "delete", "/data/tmp/keep", "1d")
    for path in ["/", "/data/tmp"]:
        cluster.cli("fs", "setTtl", "--action", "delete", path, "1ms")
    await_check(cluster)
    assert bucket.keys() == ["other", "tmp/keep/f", "tmp/pinned"]
    cluster.restart()
    assert "still applies" in cluster.cli("fs", "unsetTtl", "/data/tmp/keep")
    eventually(lambda: bucket.keys() == ["other", "tmp/pinned"])


def test_delete_spares_an_object_that_another_program_has_just_rewritten(cluster, tmp_path):
    store = tmp_path / "store"
    store.mkdir()
    for name in ["old", "rewritten"]:
        (store / name).write_text("old")
        os.utime(store / name, (1, 1))
    cluster.cli("ns", "create", "disk", store)
    cluster.cli("fs", "ls", "/disk")
    (store / "rewritten").write_text("new")
    cluster.cli("ns", "setTtl", "--action", "delete", "disk", "1d")
    await_check(cluster)
    assert os.listdir(store) == ["rewritten"]


def test_delete_runs_with_the_permissions_of_the_user_who_set_it(cluster, bucket):
    bucket.put_many({"home/own": b"x", "home/protected/f": b"x"})
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    command = ["fs", "setTtl", "--action", "delete", "/data/home", "1ms"]
    assert cluster.run(*command, user="user1").returncode == 1
    cluster.cli("fs", "chown", "user1", "/data/home")
    cluster.cli(*command, user="user1")
    await_check(cluster)
    assert bucket.keys() == ["home/protected/f"] and metric(cluster, "TtlKeptFiles") > 0


def test_bad_rules_are_refused(start_cluster):
    cluster = start_cluster(flags=["--readonly"])
    for time in ["0", "-1", "soon", "", "9" * 30]:
        assert "positive duration" in cluster.run("fs", "setTtl", "/data", time).stderr
    for time in ["7", "86400", "1M"]:
        assert "write the unit" in cluster.run("fs", "setTtl", "--action", "delete", "/", time).stderr
    assert "read-only" in cluster.run("ns", "setTtl", "--action", "delete", "data", "1d").stderr
    assert "does not exist" in cluster.run("fs", "setTtl", "/data/missing", "1d").stderr
    assert cluster.cli("fs", "getTtl", "--json") == ""
