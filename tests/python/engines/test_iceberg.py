"""Iceberg tables in a JDBC catalog, through HadoopFileIO and through S3FileIO."""

import pytest

from engines.manual import documented
from engines.rows import MORE, ROWS, select, stored_ids
from stores.s3 import ACCESS_KEY, SECRET_KEY

pytestmark = pytest.mark.full

CATALOG = "spark.sql.catalog.ice"
CREATE = f"CREATE TABLE ice.db.t USING iceberg PARTITIONED BY (day) AS {select(ROWS)}"
QUERY = "SELECT * FROM ice.db.t"
CHANGED = [(1, "mon"), (3, "wed"), *MORE]


@pytest.fixture
def catalog(tmp_path):
    """Returns the settings of a catalog that all applications of the test share."""
    database = {f"{CATALOG}.type": "jdbc", f"{CATALOG}.uri": f"jdbc:sqlite:{tmp_path}/catalog.db"}
    return lambda root: database | {f"{CATALOG}.warehouse": f"{root}/warehouse"}


@pytest.mark.parametrize("version", ["spark3", "spark41"], indirect=True)
def test_hadoop_file_io(start_spark, freshness, catalog, root, bucket, cached):
    with start_spark(documented("Iceberg with HadoopFileIO") | catalog(root)) as spark:
        spark.sql(CREATE)
        assert cached(spark, QUERY) == ROWS
        change(spark, bucket)
        assert cached(spark, QUERY) == CHANGED
        spark.sql("DROP TABLE ice.db.t PURGE")
        assert bucket.contents() == {}


@pytest.mark.parametrize("version", ["spark3"], indirect=True)
def test_s3_file_io_through_the_gateway(start_spark, catalog, gateway, bucket, direct, behind, cached):
    tables = catalog(f"s3://{bucket.name}")

    # The table predates the cache. The JAR's settings do not affect S3FileIO.
    with start_spark(s3_file_io(direct.endpoint, ACCESS_KEY, SECRET_KEY) | tables) as spark:
        spark.sql(CREATE)
        assert spark.sql(QUERY) == ROWS
        assert direct.requests("GetObject", "*.parquet") and not behind.requests("GetObject")

    direct.clear()
    with start_spark(s3_file_io(gateway.url, gateway.key_id, gateway.secret) | tables) as spark:
        assert spark.sql(QUERY) == ROWS
        assert behind.requests("GetObject", "*.parquet")
        change(spark, bucket)
        assert spark.sql(QUERY) == CHANGED
        behind.clear()
        sent_bytes = gateway.metric("sent_bytes_total")
        assert spark.sql(QUERY) == CHANGED
        assert gateway.metric("sent_bytes_total") > sent_bytes
        assert behind.requests("GetObject") == direct.requests() == []

    # The other remedy: HadoopFileIO reads the same s3:// paths.
    with start_spark(documented("Iceberg with HadoopFileIO") | tables) as spark:
        assert cached(spark, QUERY) == CHANGED


def s3_file_io(endpoint, key_id, secret):
    return documented("Iceberg with S3FileIO", {"http://gateway:9211": endpoint, "KEY_ID": key_id, "SECRET": secret})


def change(spark, bucket):
    """Turns `ROWS` into `CHANGED`, and removes the files of earlier snapshots."""
    ((first,),) = spark.sql("SELECT snapshot_id FROM ice.db.t.snapshots")
    spark.sql(
        f"MERGE INTO ice.db.t USING ({select([(3, 'wed'), *MORE])}) new ON t.id = new.id "
        "WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
    )
    spark.sql("DELETE FROM ice.db.t WHERE id = 2")
    assert spark.sql(f"{QUERY} VERSION AS OF {first}") == ROWS
    spark.sql("CALL ice.system.expire_snapshots(table => 'db.t', older_than => TIMESTAMP '2999-01-01')")
    assert stored_ids(bucket, "warehouse/db/t/data/") == [number for number, _ in CHANGED]
