"""Behaviour of gfs:// on a bucket that Spark relies on outside its committer."""

import json

import pytest

from spark.checks import raises
from spark.connectors import accelerated
from spark.gateway import QUICK_START
from spark.session import spark_session

pytestmark = pytest.mark.full


def test_spark_keeps_its_event_log_on_gfs_and_overwrites_a_namespace(cluster, bucket, tmp_path):
    cluster.cli("fs", "mkdir", "/events")
    settings = {f"spark.hadoop.{key}": value for key, value in accelerated(cluster.address).items()} | {
        "spark.eventLog.enabled": "true",
        "spark.eventLog.dir": "gfs:///events",
        "spark.eventLog.compress": "false",
        "spark.eventLog.rolling.enabled": "false",
    }
    with spark_session(tmp_path, settings, QUICK_START) as spark:
        application = spark.sparkContext.applicationId
        for rows in (5, 3):
            bucket.put("unlisted/part-0", b"written directly")
            spark.range(rows).coalesce(1).write.parquet("gfs:///data", "overwrite")
            assert spark.read.parquet("gfs:///data").count() == rows
            assert [key[:5] for key in bucket.keys()] == ["_SUCC", "part-"]
    events = [json.loads(line)["Event"] for line in cluster.cli("fs", "cat", f"/events/{application}").splitlines()]
    assert (events[0], events[-1]) == ("SparkListenerLogStart", "SparkListenerApplicationEnd")


@pytest.mark.parametrize("scheme", ["s3a"])
def test_a_full_store_has_its_own_exception(mount, start_job, servers, behind):
    mount()
    job = start_job(uri=f"gfs://{servers.address}/data")
    with (
        behind.refuse("PutObject", status=507, code="XMinioStorageFull"),
        raises("org.apache.hadoop.fs.ClusterStorageCapacityExceededException"),
    ):
        job.write("file", b"data")
