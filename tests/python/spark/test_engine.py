"""Spark SQL with its default committer. pyarrow checks the output directly in the bucket."""

import io
import urllib.parse

import pytest
from pyarrow import orc, parquet

from spark.checks import SHORT_TIMEOUTS
from spark.connectors import ACCELERATION
from spark.gateway import QUICK_START, counting
from spark.session import configure, spark_session

pytestmark = pytest.mark.full

# Spark escapes the colon in directory names.
ROWS = [(1, "09:00"), (2, "09:00"), (3, "10:00")]
REPLACEMENT = [(4, "10:00"), (5, "11:00")]
OVERWRITTEN = ROWS[:2] + REPLACEMENT
READERS = {"parquet": parquet, "orc": orc}
ROUTES = [("cosn", "transparent"), ("s3a", "transparent"), ("cosn", "exclusive"), ("s3a", "gfs")]


@pytest.fixture(scope="session")
def session(tmp_path_factory):
    directory = tmp_path_factory.mktemp("spark")
    settings = {
        "spark.sql.catalogImplementation": "hive",
        "spark.sql.sources.partitionOverwriteMode": "dynamic",
        "spark.hadoop.hive.exec.dynamic.partition.mode": "nonstrict",
        "spark.hadoop.hive.exec.scratchdir": str(directory / "hive"),
        "spark.hadoop.javax.jdo.option.ConnectionURL": "jdbc:derby:memory:metastore;create=true",
    }
    with spark_session(directory, settings, QUICK_START) as spark:
        yield spark


@pytest.fixture
def root(route, uri, servers):
    return f"gfs://{servers.address}/data" if route == "gfs" else uri


@pytest.fixture
def spark(session, route, root, settings, mount):
    mount()
    configure(
        session, settings | {f"{ACCELERATION}.exclusive.namespaces": "data" if route == "exclusive" else ""}, root
    )
    yield session
    session._jvm.org.apache.hadoop.fs.FileSystem.closeAll()


@pytest.mark.parametrize(("scheme", "route"), ROUTES)
def test_partitioned_parquet_and_orc_with_dynamic_overwrite(spark, root, bucket, direct, behind):
    for kind in READERS:
        table = f"{root}/{kind}"
        spark.sql(select(ROWS)).write.partitionBy("hour").save(table, kind)
        assert f"{kind}/_SUCCESS" in bucket.keys()
        assert collect(spark.read.load(table, kind)) == stored(bucket, kind, kind) == ROWS

        spark.sql(select(REPLACEMENT)).write.partitionBy("hour").save(table, kind, "overwrite")
        assert collect(spark.read.load(table, kind)) == stored(bucket, kind, kind) == OVERWRITTEN

        behind.clear()
        with counting(spark._jvm) as counted:
            assert collect(spark.read.load(table, kind)) == OVERWRITTEN
        assert counted["cached"] and not counted["fallback"]
        assert direct.requests("GetObject") == behind.requests("GetObject") == []


@pytest.mark.parametrize(("scheme", "route"), ROUTES)
def test_a_hive_catalog_table(spark, root, bucket, direct):
    name = bucket.name.replace("-", "_")
    spark.sql(f"CREATE TABLE {name} (id INT) PARTITIONED BY (hour STRING) STORED AS PARQUET LOCATION '{root}/events'")
    spark.sql(f"INSERT INTO {name} {select(ROWS)}")
    assert collect(spark.table(name)) == ROWS
    spark.sql(f"INSERT OVERWRITE {name} {select(REPLACEMENT)}")
    assert collect(spark.table(name)) == stored(bucket, "events", "parquet") == OVERWRITTEN
    assert len(spark.sql(f"SHOW PARTITIONS {name}").collect()) == 3
    assert all(file.startswith(f"{root}/events/") for file in spark.table(name).inputFiles())
    assert direct.requests("GetObject") == []


@pytest.mark.parametrize("route", ["transparent"])
def test_spark_prefers_the_worker_and_outlives_the_cluster(spark, root, servers, bucket):
    spark.sql(select(ROWS)).write.partitionBy("hour").parquet(f"{root}/in")
    scan = spark.read.parquet(f"{root}/in")._jdf.queryExecution().toRdd()
    assert spark._jsc.sc().getPreferredLocs(scan, 0).mkString(",") == "127.0.0.1"

    configure(spark, SHORT_TIMEOUTS, root)
    assert collect(spark.read.parquet(f"{root}/in")) == ROWS
    with servers.outage("worker-dead"), servers.outage("master-hung"), counting(spark._jvm) as counted:
        spark.read.parquet(f"{root}/in").write.partitionBy("hour").orc(f"{root}/out")
    assert counted["fallback"]
    assert stored(bucket, "out", "orc") == ROWS


def select(rows):
    return f"SELECT * FROM VALUES {', '.join(map(repr, rows))} AS source(id, hour)"


def collect(frame):
    return sorted(map(tuple, frame.collect()))


def stored(bucket, table, kind):
    """Returns the table's rows. Fails if the committer left a temporary file."""
    rows = []
    for key, data in bucket.contents(f"{table}/").items():
        if key != f"{table}/_SUCCESS":
            _, partition, _ = key.split("/")
            hour = urllib.parse.unquote(partition.removeprefix("hour="))
            rows += [(number, hour) for number in READERS[kind].read_table(io.BytesIO(data))["id"].to_pylist()]
    return sorted(rows)
