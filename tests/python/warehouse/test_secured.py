"""Tables on a secured cluster. `ann` owns the table /data/t, and `bob` has no permission on it."""

import json

import pytest

from conftest import eventually
from warehouse.support import FOLLOW, SECRET, DeltaLog, cached_partitions, is_pinned, rules, secured_catalog

pytestmark = pytest.mark.full


@pytest.fixture
def log(bucket):
    log = DeltaLog(lambda path, data: bucket.put(f"t/{path}", data))
    log.commit("1/a", "2/a")
    return log


@pytest.fixture
def cluster(start_secured, bucket, proxy, log):
    cluster = start_secured()
    cluster.mount("data", f"s3://{bucket.name}/", proxy.endpoint)
    cluster.cli("fs", "chmod", "755", "/data")
    cluster.cli("fs", "chown", "-R", "ann", "/data/t")
    cluster.cli("fs", "chmod", "700", "/data/t")
    return cluster


@pytest.fixture
def ann(cluster):
    return cluster.token_user("ann")


@pytest.fixture
def bob(cluster):
    return cluster.certificate_user("bob")


def test_another_user_cannot_see_or_change_a_table(cluster, bucket, ann, bob):
    ann.cli("table", "load", "/data/t", *FOLLOW)
    eventually(lambda: cached_partitions(ann.cli, "/data/t") == ["day=2"])
    for name in ["/data/t", f"s3a://{bucket.name}/t"]:
        for command in [["ls"], ["stat"], ["load"], ["load", "--follow"], ["free"]]:
            assert "bob may not" in bob.fails("table", *command, name)
    assert rules(bob.cli) == []
    assert "you do not follow" in bob.fails("table", "unfollow", "/data/t")
    assert is_pinned(cluster.cli, "/data/t/2/a")
    eventually(lambda: cluster.audit(user="bob", operation="SubmitTableJobs", result="PERMISSION_DENIED"))

    cluster.cli("table", "unfollow", "/data/t")
    assert not is_pinned(cluster.cli, "/data/t/2/a")


def test_a_catalog_shows_each_user_their_own_tables(cluster, bucket, ann, bob):
    with secured_catalog({"t": f"s3://{bucket.name}/t", "far": "s3a://elsewhere/far"}) as address:
        attach = ["table", "attachdb", "iceberg", address, "sales", "--secret-file", "-", "--ignore-sync-errors"]
        assert "superuser" in ann.fails(*attach, input=f"credential=id:{SECRET}")
        cluster.cli(*attach, input=f"credential=id:{SECRET}")
        for user, names in [(cluster.admin, ["far", "t"]), (ann, ["t"]), (bob, [])]:
            assert [it["name"] for it in json.loads(user.cli("table", "ls", "sales", "--json"))] == names
        assert "bob may not" in bob.fails("table", "stat", "sales", "t")
        assert "elsewhere" not in bob.fails("table", "stat", "sales", "far")
        assert "superuser" in ann.fails("table", "detachdb", "sales")
    eventually(lambda: cluster.audit(user="admin", operation="AttachDatabase"))
    assert SECRET not in json.dumps(cluster.audit()) + cluster.output()


def test_a_data_file_needs_its_own_permission(cluster, proxy, ann, bob):
    ann.cli("fs", "chmod", "755", "/data/t")
    ann.cli("fs", "chmod", "600", "/data/t/2/a")
    bob.fails("table", "load", "/data/t")
    assert proxy.requests("GetObject", "t/1/a")
    assert not proxy.requests("GetObject", "t/2/a")


@pytest.mark.parametrize(
    ("revoke", "restore", "problem"),
    [
        ("user disable ann", "user enable ann", "disabled"),
        ("fs chmod 700 /data", "fs chmod 755 /data", "ann may not"),
    ],
)
def test_a_rule_stops_while_its_owner_has_no_access(cluster, proxy, log, ann, revoke, restore, problem):
    ann.cli("table", "load", "/data/t", *FOLLOW)
    eventually(lambda: rules(cluster.cli)[0]["state"] == "FOLLOWING")
    cluster.cli(*revoke.split())
    eventually(lambda: problem in rules(cluster.cli)[0]["problem"])
    log.commit("3/a")
    # A restart clears the problem, so the next one comes from a check after the commit.
    cluster.restart()
    eventually(lambda: problem in rules(cluster.cli)[0]["problem"])
    assert not proxy.requests("GetObject", "t/3/a")
    assert is_pinned(cluster.cli, "/data/t/2/a")

    cluster.cli(*restore.split())
    eventually(lambda: "day=3" in cached_partitions(cluster.cli, "/data/t"))
