"""Spark SQL with Hadoop's file committer and those of S3A. pyarrow checks the output directly in the bucket."""

import io
import urllib.parse

import pytest
from py4j import java_gateway, protocol
from pyarrow import orc, parquet

from spark.checks import SHORT_TIMEOUTS, in_bucket, listed
from spark.connectors import ACCELERATION, same_store
from spark.gateway import QUICK_START, counting
from spark.session import configure, spark_session

pytestmark = pytest.mark.full

# Spark escapes the colon in directory names.
ROWS = [(1, "09:00"), (2, "09:00"), (3, "10:00")]
REPLACEMENT = [(4, "10:00"), (5, "11:00")]
OVERWRITTEN = ROWS[:2] + REPLACEMENT
READERS = {"parquet": parquet, "orc": orc}
ROUTES = [("cosn", "transparent"), ("s3a", "transparent"), ("cosn", "exclusive"), ("s3a", "gfs")]
S3A_COMMITTERS = ["directory", "partitioned", "magic"]
CLOUD = "org.apache.spark.internal.io.cloud"


@pytest.fixture(scope="module")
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
    exclusive = {f"{ACCELERATION}.exclusive.namespaces": "", f"{ACCELERATION}.aliases": ""}
    if route == "exclusive":
        exclusive |= {f"{ACCELERATION}.exclusive.namespaces": "data"} | same_store(root)
    configure(session, settings | exclusive, root)
    yield session
    session._jvm.org.apache.hadoop.fs.FileSystem.closeAll()
    # Each new session converts the exceptions of every gateway in the process, which fails for the other tests' JVMs.
    java_gateway.get_return_value = protocol.get_return_value


@pytest.fixture
def committing(spark, committer, tmp_path):
    """Makes the session use `committer`, as Spark's manual describes."""
    settings = {"spark.sql.sources.partitionOverwriteMode": "static"}
    if committer in S3A_COMMITTERS:
        settings["spark.sql.sources.commitProtocolClass"] = f"{CLOUD}.PathOutputCommitProtocol"
        settings["spark.sql.parquet.output.committer.class"] = f"{CLOUD}.BindingParquetOutputCommitter"
        settings["fs.s3a.committer.name"] = committer
        settings["fs.s3a.committer.staging.tmp.path"] = f"file://{tmp_path}/staging"
    session = spark.newSession()
    for key, value in settings.items():
        session.conf.set(key, value)
    return session


@pytest.mark.parametrize("route", ["transparent"])
@pytest.mark.parametrize(
    ("scheme", "committer"), [("cosn", "file"), ("s3a", "file"), *(("s3a", name) for name in S3A_COMMITTERS)]
)
def test_gfs_readers_see_a_jobs_output_at_once(committing, committer, root, servers, bucket, direct):
    def write(rows, mode, expected, marker=True):
        writer = committing.sql(select(rows)).write.option("mapreduce.fileoutputcommitter.marksuccessfuljobs", marker)
        writer.partitionBy("hour").parquet(f"{root}/lake/t", mode)
        # Each listing also makes the master remember the directories that the next job changes.
        assert listed(servers) == in_bucket(bucket)
        through_gfs = committing.read.parquet(f"gfs://{servers.address}/data/lake/t")
        assert collect(through_gfs) == stored(bucket, "lake/t", "parquet") == sorted(expected)

    assert listed(servers) == set()
    write(ROWS, "append", ROWS)
    write(REPLACEMENT, "append", ROWS + REPLACEMENT)
    write(ROWS, "overwrite", ROWS, marker=False)
    write(REPLACEMENT, "append", ROWS + REPLACEMENT, marker=False)
    # More files in one directory than are looked up singly.
    many = [(number, "10:00") for number in range(10, 28)]
    committing.conf.set("spark.sql.files.maxRecordsPerFile", "1")
    write(many, "append", ROWS + REPLACEMENT + many)
    assert bool(direct.requests("CompleteMultipartUpload")) == (committer in S3A_COMMITTERS)


@pytest.mark.parametrize(("scheme", "route"), [("s3a", "exclusive")])
@pytest.mark.parametrize("committer", S3A_COMMITTERS)
def test_an_exclusive_namespace_refuses_the_committers_of_s3a(spark, committing, root, bucket):
    spark.sql(select(ROWS)).write.partitionBy("hour").parquet(f"{root}/t")
    with pytest.raises(protocol.Py4JJavaError, match=f"{ACCELERATION}.exclusive.namespaces"):
        committing.sql(select(REPLACEMENT)).write.partitionBy("hour").parquet(f"{root}/t", "append")
    assert collect(spark.read.parquet(f"{root}/t")) == stored(bucket, "t", "parquet") == ROWS
    assert bucket.open_uploads() == []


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
            partition, _ = key.removeprefix(f"{table}/").split("/")
            hour = urllib.parse.unquote(partition.removeprefix("hour="))
            rows += [(number, hour) for number in READERS[kind].read_table(io.BytesIO(data))["id"].to_pylist()]
    return sorted(rows)
