"""Delta Lake tables. Their logs hold relative paths, so both routes can use one table."""

import pytest

from engines.manual import documented
from engines.rows import MORE, ROWS, select, stored_ids
from spark.connectors import BARE

pytestmark = pytest.mark.full


def test_a_table_is_changed_on_one_route_and_read_on_both(start_spark, root, other_root, bucket, cached):
    table, other = f"delta.`{root}/t`", f"delta.`{other_root}/t`"
    with start_spark(
        documented("Delta Lake") | {"spark.databricks.delta.retentionDurationCheck.enabled": "false"}
    ) as spark:
        properties = "TBLPROPERTIES (delta.checkpointInterval = 2)"
        spark.sql(f"CREATE TABLE {table} USING delta PARTITIONED BY (day) {properties} AS {select(ROWS)}")
        assert spark.sql(f"SELECT * FROM {other}") == ROWS
        spark.sql(f"INSERT INTO {table} {select(MORE)}")
        spark.sql(f"DELETE FROM {table} WHERE id = 3")
        expected = ROWS[:2] + MORE
        assert cached(spark, f"SELECT * FROM {table}") == cached(spark, f"SELECT * FROM {other}") == expected
        assert spark.sql(f"SELECT * FROM {other} VERSION AS OF 0") == ROWS
        assert "t/_delta_log/_last_checkpoint" in bucket.keys()

        spark.sql(f"VACUUM {table} RETAIN 0 HOURS")
        assert stored_ids(bucket, "t/day=") == [1, 2, 4, 5]
        assert spark.sql(f"SELECT * FROM {other}") == expected


def test_a_commit_does_not_replace_one_made_without_goosefs(start_spark, freshness, root, bucket, cached):
    table, outside = f"delta.`{root}/t`", f"delta.`s3n://{bucket.name}/t`"
    with start_spark(documented("Delta Lake") | {"spark.hadoop.fs.s3n.impl": BARE["fs.s3a.impl"]}) as spark:
        spark.sql(f"CREATE TABLE {table} USING delta AS {select(ROWS)}")
        assert spark.sql(f"SELECT * FROM {table}") == ROWS
        spark.sql(f"INSERT INTO {outside} {select(MORE[:1])}")
        spark.sql(f"INSERT INTO {table} {select(MORE[1:])}")
        assert spark.sql(f"SELECT * FROM {outside}") == ROWS + MORE
        assert cached(spark, f"SELECT * FROM {table}") == ROWS + MORE
