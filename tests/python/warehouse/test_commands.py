"""The table commands, on a Delta log and a REST catalog that the tests provide themselves."""

import functools
import json

import pytest

from conftest import eventually
from warehouse.support import FOLLOW, SECRET, DeltaLog, cached_partitions, is_pinned, rules, secured_catalog
from web.support import Visitor

pytestmark = pytest.mark.shared_cluster


@pytest.fixture
def cluster(start_cluster):
    """Commits must be seen even though listings are cached."""
    return start_cluster(flags=["--freshness", "1h"])


@pytest.fixture
def log(bucket):
    log = DeltaLog(lambda path, data: bucket.put(f"t/{path}", data))
    log.commit("8/a", "9/a", "10/old")
    log.commit("10/a", removed=["10/old"])
    return log


def test_only_the_selected_live_files_are_loaded(cluster, bucket, proxy, log):
    cluster.cli("table", "load", f"s3a://{bucket.name}/t/", "--latest", "2", "-g")
    assert {it.key for it in proxy.requests("GetObject") if "_delta_log" not in it.key} == {"t/9/a", "t/10/a"}
    eventually(lambda: cached_partitions(cluster.cli, "/data/t") == ["day=9", "day=10"])

    cluster.cli("table", "free", "/data/t", "-p", "day<10")
    cluster.cli("fs", "ls", "-R", "/data/t")
    log.commit("11/a")
    cluster.cli("table", "load", "/data/t", "-p", "day=11")
    eventually(lambda: cached_partitions(cluster.cli, "/data/t") == ["day=10", "day=11"])


def test_mistakes_are_explained(cluster, bucket, log):
    bucket.put(f"damaged/_delta_log/{1:020}.checkpoint.parquet", b"PAR1 cut short")
    for arguments, message in [
        (["/data/t", "-p", "month=1"], "the table has day"),
        (["/data/t", "-p", "day=1"], "no partition"),
        (["/data/t/8"], "holds no Iceberg or Delta table"),
        (["/data/damaged"], "cannot decode"),
        (["sales", "t"], "no database is attached as sales"),
    ]:
        done = cluster.run("table", "load", *arguments)
        assert done.returncode == 1 and message in done.stderr, done


def test_commands_have_the_rights_of_their_caller(cluster, log):
    cluster.cli("table", "load", "/data/t", user="ann")
    assert "ann may not write" in cluster.run("table", "load", "/data/t", *FOLLOW, user="ann").stderr
    cluster.cli("fs", "chmod", "600", f"/data/t/_delta_log/{1:020}.json")
    for command in ["ls", "stat", "load", "free"]:
        assert "ann may not read" in cluster.run("table", command, "/data/t", user="ann").stderr


@pytest.mark.own_cluster
def test_an_attachment_keeps_its_secret_and_names_unmounted_tables(cluster, bucket, log):
    with secured_catalog({"t": f"s3://{bucket.name}/t", "far": "s3a://elsewhere/far"}) as address:
        attach = ["table", "attachdb", "iceberg", address, "sales", "--secret-file", "-"]
        assert "401" in cluster.run(*attach, input="credential=id:wrong").stderr
        credential = f"credential=id:{SECRET}"
        assert "goosefs ns create NAME s3://elsewhere" in cluster.run(*attach, input=credential).stderr
        cluster.cli(*attach, "--ignore-sync-errors", input=credential)
        cluster.restart()

        assert cluster.run("table", "sync", "sales").returncode == 1
        cluster.cli("fs", "chmod", "700", "/data/t")
        for user, names in [(None, ["far", "t"]), ("ann", ["far"])]:
            assert [it["name"] for it in json.loads(cluster.cli("table", "ls", "sales", "--json", user=user))] == names
    assert address not in cluster.cli("table", "ls", user="ann")
    cluster.stop()
    stored = b"".join(file.read_bytes() for file in cluster.directory.rglob("*") if file.is_file())
    assert address.encode() in stored and SECRET.encode() not in stored


@pytest.mark.own_cluster
def test_a_rule_moves_its_pins_to_the_latest_partition(cluster, log):
    check_rule(cluster.cli, "/data/t", log, cluster.restart)
    assert "--latest 1" in Visitor.logged_in(cluster).get("/jobs").text
    assert rules(functools.partial(cluster.cli, user="ann")) == []
    cluster.cli("table", "unfollow", "/data/t")
    assert not is_pinned(cluster.cli, "/data/t/11/a")


@pytest.mark.full
def test_a_rule_survives_a_failover(group, tmp_path):
    def put(path, data):
        (tmp_path / "next").write_bytes(data)
        target = group.directory / "ufs/t" / path
        target.parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "next").rename(target)

    def fail_over():
        group.kill(group.leader())
        group.leader()

    log = DeltaLog(put)
    log.commit("9/a", "10/a")
    check_rule(group.run, "/t", log, fail_over)


def check_rule(cli, table, log, interrupt):
    cli("table", "load", table, *FOLLOW)
    eventually(lambda: cached_partitions(cli, table) == ["day=10"])
    assert is_pinned(cli, f"{table}/10/a")
    interrupt()
    log.commit("11/a")
    eventually(lambda: "day=11" in cached_partitions(cli, table))
    assert is_pinned(cli, f"{table}/11/a") and not is_pinned(cli, f"{table}/10/a")
    eventually(lambda: [rule["state"] for rule in rules(cli)] == ["FOLLOWING"])
