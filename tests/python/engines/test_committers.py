"""The manifest committer on gfs://, and the magic committer, with the manual's settings. The store is the judge."""

import json

import pytest
from py4j.protocol import Py4JJavaError

from engines.manual import documented
from engines.rows import MORE, ROWS, select, stored_ids

# The Hadoop of Spark 3.5 has no manifest committer.
pytestmark = [pytest.mark.full, pytest.mark.parametrize("version", ["spark"], indirect=True)]

TABLE = "gfs:///lake/t"
# Tasks run in order, so that none outlives a failed job. Each has two attempts.
IN_ORDER = {"spark.master": "local[1,2]"}
# Each of two tasks writes a file for both days.
FOUR_FILES = "SELECT id, IF(id % 2 = 0, 'mon', 'tue') AS day FROM range(10, 14, 1, 2)"
LAST_ROW_FAILS = FOUR_FILES + " WHERE assert_true(id < 13, 'a bad row') IS NULL"
FOUR_IDS = [10, 11, 12, 13]


def manifest():
    return documented("The manifest committer")


def count(store, operation, key):
    """Counts the requests that the store has carried out."""
    return len(store.requests(operation, key, where=lambda request: request.status == 200))


def committer_of(bucket):
    return json.loads(bucket.get("t/_SUCCESS") or "{}").get("committer", "default").rpartition(".")[2]


def assert_no_leftovers(bucket):
    assert [key for key in bucket.keys() if "/_" in key.removesuffix("_SUCCESS") or "/." in key] == []
    assert bucket.open_uploads() == []


def test_the_store_copies_each_file_once_instead_of_twice(start_spark, bucket, behind, cached):
    for committer, settings, copies_per_file in [("default", {}, 2), ("ManifestCommitter", manifest(), 1)]:
        with start_spark(settings) as spark:
            behind.clear()
            spark.write(FOUR_FILES, "overwrite", TABLE, "day")
            assert count(behind, "PutObject", "*.parquet") == 4
            assert count(behind, "CopyObject", "*.parquet") == 4 * copies_per_file
            assert committer_of(bucket) == committer
            assert stored_ids(bucket, "t/") == FOUR_IDS
            assert cached(spark, f"SELECT * FROM parquet.`{TABLE}`") == spark.sql(FOUR_FILES)
        assert_no_leftovers(bucket)


@pytest.mark.parametrize("kind", ["parquet", "orc"])
def test_append_and_dynamic_partition_overwrite(start_spark, bucket, uri, kind):
    settings = manifest() | {"spark.sql.sources.partitionOverwriteMode": "dynamic", "spark.sql.sources.default": kind}
    with start_spark(settings) as spark:
        for mode, rows, expected in [
            ("append", ROWS, ROWS),
            ("append", MORE, ROWS + MORE),
            ("overwrite", [(6, "tue"), (7, "thu")], [(1, "mon"), (2, "mon"), (5, "wed"), (6, "tue"), (7, "thu")]),
        ]:
            spark.write(select(rows), mode, TABLE, "day")
            assert spark.sql(f"SELECT * FROM {kind}.`{TABLE}`") == expected
            assert committer_of(bucket) == "ManifestCommitter"
            assert_no_leftovers(bucket)
        assert spark.sql(f"SELECT * FROM {kind}.`{uri}/t`") == expected


@pytest.mark.parametrize("kind", ["parquet", "orc"])
def test_a_failed_job_leaves_the_table_unchanged(start_spark, bucket, behind, kind):
    with start_spark(manifest() | IN_ORDER | {"spark.sql.sources.default": kind}) as spark:
        spark.write(select(ROWS), "append", TABLE, "day")
        before = bucket.contents("t/day=")
        behind.clear()
        with pytest.raises(Py4JJavaError, match="a bad row"):
            spark.write(LAST_ROW_FAILS, "append", TABLE, "day")
        assert behind.requests("CopyObject", "*-manifest.json"), "the first task must have committed"
        assert spark.sql(f"SELECT * FROM {kind}.`{TABLE}`") == ROWS
    # The committer deletes the previous job's _SUCCESS when it starts.
    assert bucket.contents() == before
    assert_no_leftovers(bucket)


def test_only_the_second_attempt_of_a_failed_task_is_published(start_spark, bucket, behind):
    with start_spark(manifest() | IN_ORDER) as spark, behind.refuse("PutObject", "*/day=tue/*", times=1) as refused:
        spark.write(FOUR_FILES, "append", TABLE, "day")
    # The failed attempt had stored its file for Monday.
    assert refused.requests and count(behind, "PutObject", "*/day=mon/*.parquet") == 3
    assert count(behind, "CopyObject", "*.parquet") == 4
    assert stored_ids(bucket, "t/") == FOUR_IDS
    assert committer_of(bucket) == "ManifestCommitter"
    assert_no_leftovers(bucket)


def test_a_job_whose_commit_fails_writes_no_marker(start_spark, bucket, behind):
    with (
        start_spark(manifest()) as spark,
        behind.refuse("CopyObject", "t/day=tue/*"),
        pytest.raises(Py4JJavaError, match="AccessDenied"),
    ):
        spark.write(FOUR_FILES, "append", TABLE, "day")
    assert "t/_SUCCESS" not in bucket.keys()
    assert_no_leftovers(bucket)


def test_under_async_through_the_data_is_stored_when_the_job_ends(start_spark, servers, bucket):
    servers.cli("ns", "setPolicy", "--wPolicy", "ASYNC_THROUGH", "lake")
    with start_spark(manifest()) as spark:
        spark.write(FOUR_FILES, "append", TABLE, "day")
        assert stored_ids(bucket, "t/day=") == FOUR_IDS
    assert committer_of(bucket) == "ManifestCommitter"


# S3A finds the uploads of a failed job by their prefix, which MinIO does not support.
@pytest.mark.parametrize("route", [pytest.param("accelerated", marks=pytest.mark.moto), "gateway"])
def test_the_magic_committer_copies_nothing_and_aborts_the_uploads_of_a_failed_job(
    start_spark, route, gateway, bucket, uri, direct, behind
):
    settings = documented("S3A committers") | IN_ORDER
    if route == "gateway":
        s3a = {
            "impl": "org.apache.hadoop.fs.s3a.S3AFileSystem",
            "endpoint": gateway.url,
            "access.key": gateway.key_id,
            "secret.key": gateway.secret,
        }
        settings |= {f"spark.hadoop.fs.s3a.{key}": value for key, value in s3a.items()}
    with start_spark(settings) as spark:
        spark.write(FOUR_FILES, "append", f"{uri}/t", "day")
        assert committer_of(bucket) == "magic"
        with pytest.raises(Py4JJavaError, match="a bad row"):
            spark.write(LAST_ROW_FAILS, "append", f"{uri}/t", "day")
        for table in (f"{uri}/t", TABLE):
            assert spark.sql(f"SELECT * FROM parquet.`{table}`") == spark.sql(FOUR_FILES)
    store = behind if route == "gateway" else direct
    assert len(store.requests("CompleteMultipartUpload", "*.parquet")) == 4
    assert len(store.requests("AbortMultipartUpload", "*.parquet")) >= 2
    assert store.requests(("CopyObject", "UploadPartCopy")) == []
    assert stored_ids(bucket, "t/") == FOUR_IDS
    assert_no_leftovers(bucket)
