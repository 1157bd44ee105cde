"""Loaded objects inherit their rights, forgotten ones keep theirs, and `fs grant` gives a prefix to a team."""

import json
import os

import pytest

from conftest import eventually
from freshness.support import metric
from freshness.test_restore import back_up, restore

pytestmark = pytest.mark.shared_cluster

SECRET = "hr/2026/salaries"
SECRET_PATH = f"/data/{SECRET}"
PRIVATE = "alice:hr 600"
FAST_EXPIRY = {"goosefs.master.metadata.expiry.unused.time": "1s", "goosefs.master.metadata.walk.interval": "100ms"}


def rights(cluster, path):
    entry = json.loads(cluster.cli("fs", "ls", "-d", "--json", path))
    return "{owner}:{group} {mode}".format(**entry)


def can_read(cluster, user, path):
    done = cluster.run("fs", "cat", path, user=user)
    assert done.returncode == 0 or f"{user} may not" in done.stderr, done.stderr
    return done.returncode == 0


def report(cluster):
    return json.loads(cluster.run("fsadmin", "doctor", "rights", "--json").stdout)["rights"]


def put_private(cluster, bucket, key=SECRET):
    bucket.put(key, b"secret")
    cluster.cli("fs", "chown", "alice:hr", f"/data/{key}")
    cluster.cli("fs", "chmod", "600", f"/data/{key}")


def recheck(cluster):
    return cluster.cli("fs", "ls", "-R", "-f", "/data")


def vanish(cluster, bucket, key=SECRET):
    bucket.delete(key)
    assert key not in recheck(cluster)


def put_again(cluster, bucket, key=SECRET):
    """Writes an object from outside, and returns the rights that it is loaded with."""
    bucket.put(key, b"again")
    assert key in recheck(cluster)
    return rights(cluster, f"/data/{key}")


@pytest.mark.parametrize("forgotten", [SECRET_PATH, "/data/hr"])
def test_removing_a_colleagues_file_from_the_cache_does_not_publish_it(cluster, bucket, forgotten):
    put_private(cluster, bucket)
    for directory in ["/data", "/data/hr", "/data/hr/2026"]:
        cluster.cli("fs", "chmod", "777", directory)
    cluster.cli("fs", "rm", "-R", "--goosefsOnly", forgotten, user="bob")
    assert not can_read(cluster, "bob", SECRET_PATH)
    assert can_read(cluster, "alice", SECRET_PATH)
    assert rights(cluster, "/data/hr/2026").endswith(" 777")


def test_a_private_object_that_is_deleted_and_put_again_stays_private(cluster, bucket):
    put_private(cluster, bucket)
    vanish(cluster, bucket)
    assert put_again(cluster, bucket) == PRIVATE

    bucket.delete(SECRET)
    put_again(cluster, bucket, f"{SECRET}/part-0")
    assert rights(cluster, SECRET_PATH) == "alice:hr 700"
    assert not can_read(cluster, "bob", f"{SECRET_PATH}/part-0")


def test_new_objects_are_owned_like_their_directory(cluster, bucket):
    bucket.put("risk/day=1/part-0", b"1")
    cluster.cli("fs", "chown", "-R", "alice:risk", "/data/risk")
    assert put_again(cluster, bucket, "risk/day=2/part-0") == "alice:risk 644"
    cluster.cli("fs", "touch", "/data/risk/day=2/_SUCCESS", user="alice")


def test_remembered_rights_follow_renames_and_recursive_changes_until_a_delete(cluster, bucket):
    inherited = put_again(cluster, bucket, "hr/keep")
    put_private(cluster, bucket)
    vanish(cluster, bucket)
    cluster.cli("fs", "mv", "/data/hr", "/data/people")
    cluster.cli("fs", "chgrp", "-R", "people", "/data/people")
    cluster.cli("fs", "setfacl", "-R", "-m", "user:carol:rX", "/data/people")
    moved = "people/2026/salaries"
    assert put_again(cluster, bucket, moved) == "alice:people 640"
    assert can_read(cluster, "carol", f"/data/{moved}")
    assert not can_read(cluster, "bob", f"/data/{moved}")

    vanish(cluster, bucket, moved)
    cluster.cli("fs", "rm", "-R", "/data/people")
    assert put_again(cluster, bucket, moved) == inherited


def test_a_forgotten_sticky_directory_still_protects_its_files(cluster, bucket):
    put_private(cluster, bucket)
    for mode, directory in [("777", "/data"), ("777", "/data/hr"), ("1777", "/data/hr/2026")]:
        cluster.cli("fs", "chmod", mode, directory)
    cluster.cli("fs", "rm", "-R", "--goosefsOnly", "/data/hr")
    assert "sticky" in cluster.run("fs", "rm", "-R", "-U", "/data/hr", user="bob").stderr
    assert bucket.keys() == [SECRET]


@pytest.mark.parametrize("count", [1_100, pytest.param(10_100, marks=pytest.mark.full)])
def test_a_large_tree_in_a_local_store_keeps_its_acls(start_local, count):
    cluster = start_local()
    directory = cluster.store / "top" / "many"
    directory.mkdir(parents=True)
    for number in range(count):
        (directory / str(number)).write_text("x")
    cluster.cli("fs", "grant", "alice:hr", "/top", "--reader", "user:carol")
    cluster.cli("fs", "ls", "-R", "/top")
    assert not rights(cluster, "/top/many/0").startswith("alice"), "the store supplies the owner"
    cluster.cli("fs", "grant", "alice:hr", "/top", "--reader", "user:carol")
    cluster.cli("fs", "rm", "-R", "--goosefsOnly", "/top")
    assert report(cluster)["remembered"] == count + 2

    away = directory.rename(cluster.store / "away")
    cluster.cli("fs", "setfacl", "-R", "-m", "user:dave:rX", "/top")
    away.rename(directory)
    cluster.cli("fs", "ls", "-f", "/top")
    assert [user for user in ["bob", "carol", "dave"] if can_read(cluster, user, "/top/many/999")] == ["carol", "dave"]


def test_rights_outlive_a_ttl_active_sync_a_restart_and_a_restore(start_cluster, bucket, tmp_path):
    cluster = start_cluster(
        {"goosefs.master.ttl.checker.interval": "100ms", "goosefs.master.ufs.active.sync.interval": "100ms"}
    )
    bucket.put("synced/keep", b"x")
    put_private(cluster, bucket, "synced/f")
    bucket.put("expiring", b"x")
    cluster.cli("fs", "chown", "alice:hr", "/data/expiring")
    cluster.cli("fs", "setTtl", "--action", "delete_only_goosefs", "/data/expiring", "1ms")
    cluster.cli("fs", "startSync", "/data/synced")
    bucket.delete("synced/f")
    eventually(lambda: report(cluster)["remembered"] == 2)
    cluster.restart()
    restore(cluster, back_up(cluster, tmp_path))
    cluster.cli("fsadmin", "doctor", "metadata")

    bucket.put("synced/f", b"again")
    eventually(lambda: report(cluster)["remembered"] == 1, what="active sync to load the file")
    assert rights(cluster, "/data/synced/f") == PRIVATE
    assert rights(cluster, "/data/expiring") == "alice:hr 644"


def test_a_ttl_drops_the_metadata_of_a_granted_prefix(start_cluster, bucket):
    cluster = start_cluster({"goosefs.master.ttl.checker.interval": "100ms"})
    bucket.put("risk/f", b"x")
    cluster.cli("fs", "grant", "alice:risk", "/data/risk")
    cluster.cli("fs", "setTtl", "--action", "delete_only_goosefs", "/data/risk/f", "1ms")
    eventually(lambda: "/data/risk/f" not in cluster.cli("fs", "getTtl"), what="the rule to end with its file")
    assert report(cluster)["remembered"] == 0
    assert rights(cluster, "/data/risk/f") == "alice:risk 660"


def test_rights_lapse_only_when_the_store_confirms_absence(start_cluster, bucket, proxy):
    cluster = start_cluster({"goosefs.master.remembered.rights.lifetime": "1ms"})
    for key in ["absent", "present", "refused", "deleted/f"]:
        put_private(cluster, bucket, key)
    with proxy.refuse("HeadObject", "refused") as refusal:
        cluster.cli("fs", "rm", "--goosefsOnly", "/data/absent", "/data/present", "/data/refused")
        cluster.cli("fs", "rm", "--goosefsOnly", "/data/deleted/f")
        cluster.cli("fs", "rm", "-R", "-U", "/data/deleted")
        bucket.delete("absent")
        refusal.wait(2)
        eventually(lambda: report(cluster)["remembered"] == 2)
    assert put_again(cluster, bucket, "absent").endswith(" 644")
    assert rights(cluster, "/data/present") == rights(cluster, "/data/refused") == PRIVATE


def lose_rights(start_cluster, bucket):
    """Returns a cluster that could not remember the rights of /data/hr/lost."""
    cluster = start_cluster({"goosefs.master.remembered.rights.max": "1"})
    eventually(lambda: report(cluster)["limit"] == 1)
    for key in ["hr/kept", "hr/lost"]:
        put_private(cluster, bucket, key)
    for key in ["hr/kept", "hr/lost"]:
        cluster.cli("fs", "rm", "--goosefsOnly", f"/data/{key}")
    doctor = cluster.run("fsadmin", "doctor", "rights")
    assert doctor.returncode == 1
    assert "/data/hr\n" in doctor.stdout
    return cluster


@pytest.mark.full
def test_a_recursive_chmod_restores_a_directory_that_lost_its_rights(start_cluster, bucket):
    cluster = lose_rights(start_cluster, bucket)
    cluster.cli("fs", "chmod", "-R", "755", "/data/hr")
    cluster.cli("fsadmin", "doctor", "rights")
    assert can_read(cluster, "bob", "/data/hr/lost")


def test_at_the_limit_a_directory_loads_for_its_owner_only(start_cluster, bucket):
    cluster = lose_rights(start_cluster, bucket)
    assert not can_read(cluster, "bob", "/data/hr/lost")
    assert rights(cluster, "/data/hr/kept") == PRIVATE

    cluster.cli("fs", "grant", "alice:hr", "/data/hr")
    cluster.cli("fsadmin", "doctor", "rights")
    assert put_again(cluster, bucket, "hr/new") == "alice:hr 660"


def test_inherited_rights_expire_without_being_remembered(start_cluster, bucket):
    cluster = start_cluster(FAST_EXPIRY | {"goosefs.master.remembered.rights.max": "0"})
    bucket.put_many({f"risk/day/{number}": b"x" for number in range(5)})
    cluster.cli("fs", "grant", "alice:risk", "/data/risk", "--reader", "user:guest")
    recheck(cluster)
    eventually(lambda: metric(cluster, "MetadataExpired") >= 6)
    assert report(cluster) == {"remembered": 0, "limit": 0, "ownerOnly": []}
    assert rights(cluster, "/data/risk/day/0") == "alice:risk 660"
    assert can_read(cluster, "guest", "/data/risk/day/0")


def test_a_grant_covers_present_and_future_objects_without_listing_them(cluster, bucket, proxy):
    bucket.put_many({f"risk/day={day}/part": b"x" for day in range(20)})
    for key in ["risk/known/loaded", "risk/known/forgotten"]:
        put_private(cluster, bucket, key)
    cluster.cli("fs", "rm", "--goosefsOnly", "/data/risk/known/forgotten")
    cluster.cli("group", "add", "risk", "amir")
    proxy.clear()
    cluster.cli("fs", "grant", "carol:risk", "/data/risk", "--reader", "user:guest")
    assert proxy.requests() == []

    put_again(cluster, bucket, "risk/future/part")
    for name in ["known/loaded", "known/forgotten", "day=7/part", "future/part"]:
        path = f"/data/risk/{name}"
        assert rights(cluster, path) == "carol:risk 660"
        assert [user for user in ["alice", "amir", "guest"] if can_read(cluster, user, path)] == ["amir", "guest"]
    assert rights(cluster, "/data/risk/future") == "carol:risk 2770"
    cluster.cli("fs", "touch", "/data/risk/future/own", user="amir")
    assert "guest may not" in cluster.run("fs", "touch", "/data/risk/future/other", user="guest").stderr


def test_a_grant_only_looks_up_an_unloaded_prefix(cluster, bucket, proxy):
    bucket.put_many({f"risk/day={day}/part": b"x" for day in range(20)})
    cluster.cli("fs", "grant", "alice:risk", "/data/risk")
    assert 1 <= len(proxy.requests()) <= 3, "one lookup costs at most three requests"
    assert rights(cluster, "/data/risk/day=7/part") == "alice:risk 660"


def test_only_the_granted_directory_outlives_its_objects(cluster, bucket):
    bucket.put("risk/day=1/part", b"x")
    cluster.cli("fs", "grant", "alice:risk", "/data/risk")
    assert "day=1/part" in recheck(cluster)
    bucket.delete("risk/day=1/part")
    assert "day=1" not in recheck(cluster)
    assert rights(cluster, "/data/risk") == "alice:risk 2770"


def test_a_grant_creates_its_prefix_and_refuses_bad_input(cluster, bucket):
    bucket.put("file", b"x")
    assert "superuser" in cluster.run("fs", "grant", "bob:ads", "/data/new", user="bob").stderr
    assert "only a directory" in cluster.run("fs", "grant", "bob:ads", "/data/file").stderr
    assert "cannot be a name" in cluster.run("fs", "grant", "bob:a,b", "/data/new").stderr
    assert "user:NAME" in cluster.run("fs", "grant", "bob:ads", "/data/new", "--reader", "guest").stderr
    assert bucket.keys() == ["file"]

    cluster.cli("fs", "chmod", "750", "/data")
    assert "group:ads:--x /data\n" in cluster.run("fs", "grant", "bob:ads", "/data/teams/ads").stderr
    assert rights(cluster, "/data/teams/ads") == "bob:ads 2770"
    assert "teams/ads/" in bucket.keys()


def test_a_grant_warns_if_the_store_has_its_own_owners(start_cluster, tmp_path):
    cluster = start_cluster()
    (tmp_path / "disk").mkdir()
    cluster.cli("ns", "create", "disk", tmp_path / "disk")
    assert "its own owners and modes" in cluster.run("fs", "grant", "bob:ads", "/disk/ads").stderr
    assert cluster.run("fs", "grant", "bob:ads", "/data/ads").stderr == ""


def test_entries_of_release_0_3_keep_their_rights(start_cluster, bucket, third_binary):
    cluster = start_cluster(binary=third_binary)
    put_private(cluster, bucket)
    cluster.cli("fs", "chown", "carol:staff", "/data/hr")
    put_again(cluster, bucket, "hr/plain")
    paths = ["/data", "/data/hr", "/data/hr/plain", "/data/hr/2026", SECRET_PATH]
    before = [rights(cluster, path) for path in paths]
    cluster.binary = os.environ["GOOSEFS_BIN"]
    cluster.restart()
    eventually(lambda: cluster.run("fs", "grant", "bob:ads", "/data/ads").returncode == 0, what="the new level")
    assert [rights(cluster, path) for path in paths] == before
    cluster.cli("fs", "rm", "-R", "--goosefsOnly", "/data/hr")
    assert [rights(cluster, path) for path in paths] == before
    assert put_again(cluster, bucket, "hr/new") == "carol:staff 644"
