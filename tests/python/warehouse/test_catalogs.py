"""Tables that Spark writes to a real metastore and a real REST catalog. Spark and the cluster share one `proxy`."""

import contextlib
import json
import re
import shlex
import urllib.parse
from pathlib import Path

import pytest

from conftest import eventually
from engines.driver import Driver
from engines.manual import documented
from spark.connectors import ACCELERATION, connector_settings
from stores.proxy import Proxy
from stores.s3 import Bucket
from warehouse import catalogs
from warehouse.support import FOLLOW, cached_partitions, is_pinned, rules

pytestmark = pytest.mark.full

MANUAL = Path(__file__).parents[3] / "docs/use/tables.md"
# Two rows for each of nine days.
ROWS = "SELECT id AS amount, date_add(DATE '2026-12-01', int(id / 2)) AS day FROM range(0, 18, 1, 1)"


@pytest.fixture(scope="module")
def bucket(minio_server):
    return Bucket(minio_server)


@pytest.fixture(scope="module")
def proxy(minio_server):
    with Proxy(minio_server.port) as proxy:
        yield proxy


@pytest.fixture(scope="module")
def cluster(module_cluster, bucket, proxy):
    module_cluster.mount("lake", f"s3://{bucket.name}/", proxy.endpoint)
    return module_cluster


@pytest.fixture(scope="module")
def metastore(tmp_path_factory, bucket):
    with catalogs.metastore(tmp_path_factory.mktemp("metastore"), bucket) as address:
        yield address


@pytest.fixture(scope="module")
def rest_catalog(tmp_path_factory, bucket):
    with catalogs.rest_catalog(tmp_path_factory.mktemp("rest"), bucket) as address:
        yield address


@pytest.fixture(scope="module")
def spark(tmp_path_factory, cluster, bucket, proxy, metastore, rest_catalog):
    hadoop = connector_settings("s3a", proxy.server_port)
    hadoop |= {f"{ACCELERATION}.{key}": "30s" for key in ["timeout", "read.timeout"]}
    formats = [documented("Delta Lake"), documented("Iceberg with HadoopFileIO")]
    settings = {f"spark.hadoop.{key}": value for key, value in hadoop.items()} | formats[0] | formats[1]
    settings |= documented("Spark", {"master1:9200": cluster.address}) | catalogs.hive_settings(metastore)
    settings |= {
        "spark.sql.extensions": ",".join(lines["spark.sql.extensions"] for lines in formats),
        # The magic committer cannot write to a partition outside its table's directory.
        "spark.hadoop.fs.s3a.committer.name": "file",
        "spark.sql.warehouse.dir": f"s3a://{bucket.name}/hive",
        "spark.sql.catalog.ice.type": "rest",
        "spark.sql.catalog.ice.uri": rest_catalog,
        "spark.sql.catalog.hms": "org.apache.iceberg.spark.SparkCatalog",
        "spark.sql.catalog.hms.type": "hive",
        # The metastore's automatic schema has no lock tables.
        "spark.hadoop.iceberg.engine.hive.lock-enabled": "false",
    }
    with (
        contextlib.closing(Driver(tmp_path_factory.mktemp("spark"), "spark41")) as driver,
        driver.application(settings) as spark,
    ):
        spark.sql("CREATE DATABASE sales")
        spark.sql("CREATE NAMESPACE ice.sales")
        cluster.cli("table", "attachdb", "--db", "hms", "hive", metastore, "sales")
        cluster.cli("table", "attachdb", "--db", "ice", "iceberg", rest_catalog, "sales")
        yield spark


@pytest.fixture
def load(cluster, proxy):
    """Loads a table into an empty cache, and returns the keys that were fetched."""

    def free_all():
        # A free misses the blocks of a recent query that the worker has not reported yet.
        cluster.cli("fs", "free", "/lake")
        return cluster.cli("fs", "getUsedBytes") == "Used Bytes: 0\n"

    def run(*arguments):
        eventually(free_all)
        proxy.clear()
        cluster.cli("table", "load", *arguments)
        return {request.key for request in proxy.requests("GetObject")}

    return run


@pytest.fixture
def warm(spark, proxy):
    """Runs a query that must fetch nothing from the store."""

    def run(query):
        proxy.clear()
        rows = spark.sql(query)
        assert [request.key for request in proxy.requests("GetObject")] == []
        return rows

    return run


def test_the_manual_leads_to_a_warm_query(spark, cluster, metastore, warm):
    spark.sql(f"CREATE TABLE sales.orders USING parquet PARTITIONED BY (day) AS {ROWS}")
    spark.sql("CREATE VIEW sales.recent AS SELECT * FROM sales.orders")
    for line in re.findall(r"^ +((?:goosefs|SELECT) .*)", MANUAL.read_text(), re.M):
        if line.startswith("SELECT"):
            assert warm(line) == [(f"2026-12-0{day}", 4 * day - 3) for day in range(3, 10)]
        else:
            cluster.cli(*shlex.split(line.replace("thrift://metastore:9083", metastore))[1:])
    oldest = "/lake/hive/sales.db/orders/day=2026-12-03"
    eventually(lambda: is_pinned(cluster.cli, oldest))

    spark.sql("INSERT INTO sales.orders VALUES (1, DATE '2026-12-09'), (1, DATE '2026-12-10')")
    cluster.cli("table", "sync", "sales")
    expected = [f"day=2026-12-{day:02}" for day in range(3, 11)]
    eventually(lambda: cached_partitions(cluster.cli, "sales", "orders") == expected)
    assert not is_pinned(cluster.cli, oldest)
    cluster.cli("table", "detachdb", "sales")


def test_hive_partitions_may_be_escaped_empty_or_elsewhere(spark, cluster, bucket, proxy, load, tmp_path):
    spark.sql("CREATE TABLE sales.odd (id INT, k STRING) USING parquet PARTITIONED BY (k)")
    spark.sql(f"ALTER TABLE sales.odd ADD PARTITION (k='moved') LOCATION 's3a://{bucket.name}/moved'")
    spark.sql(f"ALTER TABLE sales.odd ADD PARTITION (k='empty') PARTITION (k='a') LOCATION '{tmp_path.as_uri()}'")
    bucket.delete("hive/sales.db/odd/k=empty/")
    spark.sql("INSERT INTO sales.odd VALUES (1, 'x/y 10:00'), (2, 'moved'), (3, NULL)")

    proxy.clear()
    cluster.cli("table", "stat", "hms", "odd", "--latest", "3")
    assert not proxy.requests(key="hive/sales.db/odd/k=__HIVE*")
    directories = {key.rpartition("/")[0] for key in load("hms", "odd", "--latest", "3")}
    assert directories == {"moved", "hive/sales.db/odd/k=x%2Fy 10%3A00"}
    remedy = f"goosefs ns create NAME file://{tmp_path}"
    assert remedy in cluster.cli("table", "stat", "hms", "odd")
    assert remedy in cluster.run("table", "load", "hms", "odd").stderr
    spark.sql("ALTER TABLE sales.odd DROP PARTITION (k='a')")


def test_the_latest_partitions_are_resolved_without_listing_the_others(spark, cluster, bucket, proxy):
    bucket.put_many({f"many/day={day}/rows": b"1" for day in range(10, 60)})
    create_text_table(spark, "many", f"s3a://{bucket.name}/many", range(10, 60))
    cluster.cli("fs", "stat", "/lake/many")
    proxy.clear()
    cluster.cli("table", "stat", "hms", "many", "--latest", "30")
    prefixes = {request.query.get("prefix", "").rstrip("/") for request in proxy.requests()}
    assert {it for it in prefixes if it.startswith("many")} == {f"many/day={day}" for day in range(30, 60)}


def test_a_rule_follows_a_partition_that_is_rewritten_or_moved(spark, cluster, bucket, proxy):
    bucket.put("changing/day=1/rows", b"1")
    create_text_table(spark, "changing", f"s3a://{bucket.name}/changing", [1])
    cluster.cli("table", "load", "hms", "changing", *FOLLOW)
    eventually(lambda: cached_partitions(cluster.cli, "hms", "changing") == ["day=1"])

    proxy.clear()
    bucket.put("changing/day=1/rows", b"2")
    eventually(lambda: proxy.requests("GetObject", "changing/day=1/rows"))

    bucket.put("compacted/rows", b"2")
    spark.sql(f"ALTER TABLE sales.changing PARTITION (day=1) SET LOCATION 's3a://{bucket.name}/compacted'")
    eventually(lambda: proxy.requests("GetObject", "compacted/rows"))
    assert is_pinned(cluster.cli, "/lake/compacted") and not is_pinned(cluster.cli, "/lake/changing/day=1")

    spark.sql("DROP TABLE sales.changing")
    eventually(lambda: any("table not found" in rule["problem"] for rule in rules(cluster.cli)))
    cluster.cli("table", "unfollow", "hms", "changing")
    assert not is_pinned(cluster.cli, "/lake/compacted")


@pytest.mark.parametrize(("catalog", "version"), [("ice", 2), ("ice", 3), ("hms", 1)])
def test_only_the_current_iceberg_snapshot_is_loaded(spark, cluster, bucket, load, warm, catalog, version):
    name = f"v{version}"
    table = f"{catalog}.sales.{name}"
    feature = "'write.metadata.compression-codec'='gzip'" if version == 1 else "'write.delete.mode'='merge-on-read'"
    properties = f"TBLPROPERTIES ('format-version'='{version}', {feature})"
    spark.sql(f"CREATE TABLE {table} USING iceberg PARTITIONED BY (days(day)) {properties} AS {ROWS}")
    spark.sql(f"INSERT OVERWRITE {table} {ROWS}")
    # The first snapshot expires, but its files stay in the bucket. The second one stays in the history.
    iceberg = spark.java.org.apache.iceberg.spark.Spark3Util.loadIcebergTable(spark.session, table)
    iceberg.expireSnapshots().expireOlderThan(2**62).cleanExpiredFiles(False).commit()
    spark.sql(f"INSERT OVERWRITE {table} {ROWS}")
    spark.sql(f"DELETE FROM {table} WHERE amount = 17")

    data = keys(spark.sql(f"SELECT file_path FROM {table}.files WHERE partition.day_day >= '2026-12-08'"))
    manifests = keys(spark.sql(f"SELECT path FROM {table}.manifests"))
    manifests |= keys(spark.sql(f"SELECT manifest_list FROM {table}.snapshots ORDER BY committed_at DESC LIMIT 1"))
    metadata = keys(spark.sql(f"SELECT max(file) FROM {table}.metadata_log_entries"))
    assert len([key for key in bucket.keys() if f"/{name}/data/day_day=2026-12-08/" in key]) == 3
    assert load(iceberg.location(), "--latest", "2") == data | manifests | metadata
    assert load(catalog, name, "-p", "day_day>=2026-12-08") == data | manifests | metadata
    assert warm(f"SELECT amount FROM {table} WHERE day >= '2026-12-08'") == [(14,), (15,), (16,)]


def test_iceberg_partition_values_are_readable(spark, cluster):
    row = "SELECT -1.05 AS price, TIMESTAMP '2026-12-01 05:30:00Z' AS ts, string(NULL) AS k"
    spark.sql(f"CREATE TABLE ice.sales.typed USING iceberg PARTITIONED BY (price, hours(ts), k) AS {row}")
    partitions = json.loads(cluster.cli("table", "ls", "ice", "typed", "--json"))["partitions"]
    assert partitions == ["price=-1.05/ts_hour=2026-12-01-05/k=__HIVE_DEFAULT_PARTITION__"]


@pytest.mark.parametrize(("policy", "mapping"), [("classic", "none"), ("v2", "name")])
def test_only_the_latest_delta_version_is_loaded(spark, load, warm, policy, mapping):
    name = f"delta_{policy}"
    table = f"sales.{name}"
    features = {"checkpointPolicy": policy, "columnMapping.mode": mapping, "enableDeletionVectors": "true"}
    properties = ", ".join(f"'delta.{key}'='{value}'" for key, value in (features | {"checkpointInterval": 2}).items())
    spark.sql(f"CREATE TABLE {table} USING delta PARTITIONED BY (day) TBLPROPERTIES ({properties}) AS {ROWS}")
    spark.sql(f"INSERT OVERWRITE {table} {ROWS}")
    spark.sql(f"DELETE FROM {table} WHERE amount = 17")
    spark.sql(f"DELETE FROM {table} WHERE amount = 15")

    selected = f"FROM {table} WHERE day >= '2026-12-08'"
    data = keys(spark.sql(f"SELECT _metadata.file_path {selected}"))
    loaded = load("hms", name, "--latest", "2")
    assert {key for key in loaded if "/part-" in key} == data
    assert len([key for key in loaded if "deletion_vector" in key]) == 2
    assert [int(commit) for commit in re.findall(r"/(\d{20})\.json", " ".join(loaded))] == [3]
    assert warm(f"SELECT amount {selected}") == [(14,), (16,)]


def create_text_table(spark, name, location, days):
    layout = "(id INT) PARTITIONED BY (day INT) STORED AS TEXTFILE"
    spark.sql(f"CREATE EXTERNAL TABLE sales.{name} {layout} LOCATION '{location}'")
    spark.sql(f"ALTER TABLE sales.{name} ADD " + " ".join(f"PARTITION (day={day})" for day in days))


def keys(rows):
    return {urllib.parse.urlsplit(uri).path[1:] for (uri,) in rows}
