"""The table commands, on a Delta log and a REST catalog that the tests provide themselves."""

import functools
import http.server
import json
import urllib.parse

import pytest

from conftest import eventually
from warehouse import metastore
from warehouse.support import (
    FOLLOW,
    SECRET,
    DeltaLog,
    cached_partitions,
    is_pinned,
    partition_names,
    rules,
    secured_catalog,
    serving,
)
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


def test_a_delta_log_is_listed_from_its_checkpoint(cluster, bucket, proxy, log):
    checkpoint = [
        {"metaData": {"partitionColumns": ["day"]}},
        {"add": {"path": "9/a", "partitionValues": {"day": "9"}}},
    ]
    bucket.put(f"t/_delta_log/{2:020}.checkpoint.id.json", "\n".join(map(json.dumps, checkpoint)).encode())
    for hint in [b"cut short", b'{"version": 7}', b'{"version": 2}']:
        bucket.put("t/_delta_log/_last_checkpoint", hint)
        assert partition_names(cluster.cli, "/data/t") == ["day=9"]
    log.commit("11/a")
    log.commit("12/a")
    compacted = f"t/_delta_log/{3:020}.{4:020}.compacted.json"
    bucket.put(compacted, b"{}")
    proxy.clear()
    assert partition_names(cluster.cli, "/data/t") == ["day=9", "day=11", "day=12"]
    starts = [it.query.get("start-after", "") for it in proxy.requests() if "prefix" in it.query]
    assert len(starts) == 2 and min(starts) >= f"t/_delta_log/{2:020}"
    cluster.cli("table", "load", "/data/t")
    assert proxy.requests("GetObject", compacted)


def test_an_unknown_delta_feature_is_refused(cluster, bucket, log):
    protocol = {"minReaderVersion": 3, "readerFeatures": ["timestampNtz", "redirectReaderWriter"]}
    bucket.put(f"t/_delta_log/{3:020}.json", json.dumps({"protocol": protocol}).encode())
    assert "redirectReaderWriter is not supported" in cluster.run("table", "load", "/data/t").stderr


def test_a_hive_layout_that_is_not_understood_is_refused_or_reported(cluster, bucket):
    table = functools.partial(metastore.table, f"s3://{bucket.name}/h")
    bucket.put("h/day=2026-12-01/rows", b"1")
    tables = {
        "plain": table(),
        "symlink": table(input_format="org.apache.hadoop.hive.ql.io.SymlinkTextInputFormat"),
        "hbase": table(storage_handler="org.apache.hadoop.hive.hbase.HBaseStorageHandler"),
        "hudi": table(input_format="org.apache.hudi.hadoop.HoodieParquetInputFormat"),
        "paimon": table(storage_handler="org.apache.paimon.hive.PaimonStorageHandler"),
        "acid": table(transactional="true"),
    }
    with serving(metastore.handler(tables, ["2026-9-30", "2026-12-01", "tmp"])) as port:
        cluster.cli("table", "attachdb", "hive", f"thrift://127.0.0.1:{port}", "layouts")
        assert partition_names(cluster.cli, "layouts", "plain", "--latest", "1") == ["day=2026-12-01"]
        for name in tables:
            done = cluster.run("table", "load", "layouts", name)
            assert (done.returncode == 1) == ("not supported" in done.stderr) == (name in ["symlink", "hbase"]), done
            assert ("obsolete files" in done.stderr) == (name in ["hudi", "paimon", "acid"]), done


def test_a_rest_catalog_may_throttle_move_and_expire_its_token(cluster):
    logins = []
    failures = [429]

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
            if form["scope"] != "catalog":
                return self.respond(400, {"error": "invalid_scope"})
            logins.append(form.get("audience"))
            self.respond(200, {"access_token": f"token-{len(logins)}"})

        def do_GET(self):
            overrides = {"uri": f"{address}/moved", "namespace-separator": "%2E"}
            pages = {"/v1/config?warehouse=w": {"overrides": overrides}, "/moved/v1/namespaces/a%2Eb/tables": {}}
            if failures:
                self.respond(failures.pop(), {})
            elif self.path in pages:
                self.respond(200, pages[self.path])
            else:
                message = self.headers["Authorization"] if "echo" in self.path else "specify a warehouse"
                self.respond(400, {"error": {"message": message, "type": "BadRequestException"}})

        def respond(self, status, document):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(document).encode())

    with serving(Handler) as port:
        address = f"http://127.0.0.1:{port}"
        attach = ["table", "attachdb", "iceberg", address, "a.b", "-o", f"credential=id:{SECRET}"]
        assert "invalid_scope" in cluster.run(*attach, "-o", "scope=other").stderr
        assert "specify a warehouse" in cluster.run(*attach).stderr
        echoed = cluster.run(*attach, "-o", "warehouse=echo").stderr
        assert "BadRequestException" in echoed and "token-" not in echoed
        cluster.cli(*attach, "-o", "warehouse=w", "-o", "audience=lake")
        logins.clear()
        for statuses, login_count in [([], 1), ([429], 1), ([401], 2)]:
            failures.extend(statuses)
            cluster.cli("table", "ls", "a.b")
            assert logins == ["lake"] * login_count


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
