"""Parquet tables with each committer, and the event log."""

import json

import pytest

from conftest import eventually
from engines.manual import documented
from engines.rows import MORE, ROWS, select, stored_ids
from spark.gateway import counting

pytestmark = pytest.mark.full

COMMITTER = "spark.hadoop.fs.s3a.committer.name"
S3A_COMMITTERS = ["directory", "partitioned", "magic"]
# From 4.1 on, Spark chooses the magic committer if it finds spark-hadoop-cloud.
DEFAULT_ON_S3A = {"spark3": None, "spark": "magic"}


@pytest.mark.parametrize("committer", ["default", *S3A_COMMITTERS])
def test_readers_on_the_other_route_see_each_commit(
    start_spark, version, committer, route, root, other_root, bucket, cached
):
    settings = documented("S3A committers") | {COMMITTER: committer} if committer in S3A_COMMITTERS else {}
    with start_spark(settings) as spark:
        for mode, rows, expected in [("append", ROWS, ROWS), ("append", MORE, ROWS + MORE), ("overwrite", MORE, MORE)]:
            spark.write(select(rows), mode, f"{root}/t", partition_column="day")
            assert spark.sql(f"SELECT * FROM parquet.`{other_root}/t`") == expected
            assert stored_ids(bucket, "t/") == [number for number, _ in expected]
        for reader_root in (root, other_root):
            assert cached(spark, f"SELECT * FROM parquet.`{reader_root}/t`") == MORE

    # Only S3A's committers write a summary. On gfs://, their settings leave the default committer in use.
    summary = json.loads(bucket.get("t/_SUCCESS") or "{}")
    on_s3a = committer if settings else DEFAULT_ON_S3A[version]
    assert summary.get("committer") == (on_s3a if route == "s3a" else None)
    assert [key for key in bucket.contents() if not key.startswith("t/day=")] == ["t/_SUCCESS"]
    assert bucket.open_uploads() == []


def test_the_history_server_reads_an_event_log_on_gfs(start_spark, servers, bucket, behind):
    servers.cli("fs", "mkdir", "/lake/events")
    settings = documented("Event log")
    with start_spark(settings) as spark:
        assert spark.sql(select(ROWS)) == ROWS
        application_id = spark.session.sparkContext().applicationId()
    logs = bucket.contents("events/")
    assert any(logs.values())
    assert all(application_id in key and not key.endswith(".inprogress") for key in logs), list(logs)

    with start_spark(settings | {"spark.eventLog.enabled": "false"}) as spark:
        behind.clear()
        history = spark.java.org.apache.spark.deploy.history.FsHistoryProvider(spark.session.sparkContext().getConf())
        with counting(spark.java) as counted:
            history.checkForLogs()
            eventually(lambda: history.getApplicationInfo(application_id).isDefined(), 60, "the log to be replayed")
        assert history.getApplicationInfo(application_id).get().attempts().head().completed()
        history.stop()
    assert counted["cached"] and behind.requests("GetObject") == []


def test_the_history_server_follows_a_running_application(start_spark, servers):
    servers.cli("fs", "mkdir", "/lake/events")
    with start_spark(documented("Event log") | {"spark.hadoop.goosefs.fuse.commit.interval": "1s"}) as spark:
        context = spark.session.sparkContext()
        application_id = context.applicationId()
        # With another setting, the reader shares no client with the writer.
        settings = context.getConf().set("spark.hadoop.goosefs.fuse.commit.interval", "-1")
        settings.set("spark.hadoop.fs.gfs.impl.disable.cache", "true")
        history = spark.java.org.apache.spark.deploy.history.FsHistoryProvider(settings)

        def replayed_jobs():
            history.checkForLogs()
            loaded = history.getAppUI(application_id, spark.java.scala.Option.empty())
            return loaded.get().ui().store().jobsList(None).size() if loaded.isDefined() else 0

        for count in (1, 2):
            spark.sql("SELECT * FROM range(3)")
            eventually(lambda count=count: replayed_jobs() == count, 120, f"job {count} in the history")
        assert not history.getApplicationInfo(application_id).get().attempts().head().completed()
        history.stop()
