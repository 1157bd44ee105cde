"""A Spark task reuses the status of a Parquet or ORC file for one second.

A busy machine can pause a test for longer, so each upper bound allows one more HEAD for each second that has passed.
"""

import contextlib
import functools
import time
import types

import pytest
from py4j import java_gateway, protocol

from conftest import eventually
from spark.checks import content, raises, wait_until_cached
from spark.gateway import QUICK_START, drain
from spark.session import configure, spark_session

pytestmark = pytest.mark.full

KEY = "table/part.parquet"
OLD = content(1)
NEW = content(2, 2 * len(OLD))
FILES = 30
CORES = 2


@pytest.fixture(scope="module")
def spark(tmp_path_factory):
    with spark_session(tmp_path_factory.mktemp("spark"), {"spark.master": f"local[{CORES}]"}, QUICK_START) as spark:
        # Each new session converts the exceptions of every gateway in the process, which fails for other JVMs.
        java_gateway.get_return_value = protocol.get_return_value
        yield spark


@pytest.fixture
def jvm(spark):
    """Makes `start_job` use Spark's JVM."""

    def configuration(settings):
        configuration = spark._jvm.org.apache.hadoop.conf.Configuration(spark._jsc.hadoopConfiguration())
        for key, value in settings.items():
            configuration.set(key, str(value))
        return configuration

    yield types.SimpleNamespace(java=spark._jvm, configuration=configuration)
    spark._jvm.org.apache.hadoop.fs.FileSystem.closeAll()


@pytest.fixture
def task(spark):
    """Runs a block as a new task attempt. PySpark sends all calls of a Python thread to one Java thread."""
    contexts = getattr(getattr(spark._jvm.org.apache.spark, "TaskContext$"), "MODULE$")

    @contextlib.contextmanager
    def attempt():
        contexts.setTaskContext(contexts.empty())
        try:
            yield
        finally:
            contexts.unset()

    return attempt


@pytest.fixture
def job(job, bucket, direct):
    """A job that has `KEY` in the cache."""
    bucket.put(KEY, OLD)
    wait_until_cached(job, KEY, OLD)
    direct.clear()
    return job


def length(job, key=KEY):
    return job.fs.getFileStatus(job.path(key)).getLen()


def heads(direct, key=KEY):
    return len(direct.requests("HeadObject", key))


def test_a_query_asks_the_store_once_per_file(spark, jvm, mount, settings, uri, direct, behind):
    mount()
    configure(spark, settings, uri)
    for kind in ("parquet", "orc"):
        spark.range(FILES, numPartitions=1).write.option("maxRecordsPerFile", 1).save(f"{uri}/{kind}", kind)
        table = spark.read.schema("id long").format(kind).load(f"{uri}/{kind}")
        assert table.groupBy().sum().first()[0] == sum(range(FILES))
        direct.clear()
        behind.clear()
        started = time.monotonic()
        assert table.groupBy().sum().first()[0] == sum(range(FILES))
        assert FILES <= heads(direct, f"{kind}/part-*") <= FILES + CORES * (time.monotonic() - started)
        assert direct.requests("GetObject") == behind.requests("GetObject") == []


def test_a_task_shares_one_head_between_statuses_and_opens(job, task, direct):
    started = time.monotonic()
    with task():
        for _ in range(5):
            assert job.read(KEY) == OLD
            assert length(job) == len(OLD)
    assert 1 <= heads(direct) <= 1 + time.monotonic() - started


def test_a_task_sees_an_overwrite_when_its_second_has_passed(job, task, bucket):
    with task():
        assert length(job) == len(OLD)
        bucket.put(KEY, NEW)
        eventually(lambda: length(job) == len(NEW), what="the new version")


def test_other_attempts_file_systems_and_threads_without_a_task_ask_the_store(job, start_job, task, direct):
    other = start_job()
    assert length(other) == length(job) == length(job)
    assert heads(direct) == 3
    with task():
        assert length(job) == length(other)
    with task():
        length(job)
    length(job)
    assert heads(direct) == 7


def test_other_formats_ask_the_store(job, task, bucket, direct):
    bucket.put("table/version-hint.text", b"1")
    with task():
        assert [length(job, "table/version-hint.text") for _ in range(3)] == [1, 1, 1]
    assert heads(direct, "table/version-hint.text") == 3


@pytest.mark.parametrize(
    ("flags", "overrides"),
    [
        (["--freshness", "strict"], {}),
        ([], {"goosefs.user.file.metadata.sync.interval": "0"}),
        ([], {"goosefs.user.file.metadata.load.type": "ALWAYS"}),
    ],
    ids=["namespace", "interval", "load-type"],
)
def test_under_strict_a_task_always_asks_the_store(flags, overrides, mount, start_job, task, bucket, direct):
    mount(flags=flags)
    bucket.put(KEY, OLD)
    job = start_job(overrides)
    wait_until_cached(job, KEY, OLD)
    direct.clear()
    with task():
        assert length(job) == length(job) == len(job.read(KEY)) == len(job.read(KEY))
    assert heads(direct) == 4


def test_an_absence_or_an_error_is_not_reused(job, task, bucket, direct):
    with task():
        with raises("java.io.FileNotFoundException"):
            length(job, "table/new.parquet")
        bucket.put("table/new.parquet", NEW)
        assert length(job, "table/new.parquet") == len(NEW)
        with direct.refuse(), raises("java.io.IOException"):
            length(job)
        assert length(job) == len(OLD)


@pytest.mark.parametrize("writer", ["connector", "gfs"])
def test_a_change_by_the_jvm_ends_the_reuse(writer, job, start_job, task, servers, uri):
    other = start_job(uri=uri if writer == "connector" else f"gfs://{servers.address}/data")
    with task():
        with contextlib.closing(other.fs.create(other.path(KEY), True)) as stream:
            stream.write(NEW)
            length(job)
        assert length(job) == len(NEW)
        assert other.fs.rename(other.path("table"), other.path("moved"))
        with raises("java.io.FileNotFoundException"):
            length(job)
        assert length(job, "moved/part.parquet") == len(NEW)
        assert other.fs.delete(other.path("moved"), True)
        with raises("java.io.FileNotFoundException"):
            length(job, "moved/part.parquet")


def test_the_connectors_checks_before_a_change_are_not_reused(job, task, bucket):
    with task():
        assert length(job) == len(OLD)
        bucket.delete(KEY)
        assert job.fs.createNewFile(job.path(KEY))
    assert bucket.contents() == {KEY: b""}


def test_a_task_opens_no_older_version_than_a_listing_has_shown(job, task, bucket):
    directory = job.path("table")
    listings = [
        lambda: job.fs.listStatus(directory),
        lambda: drain(job.fs.listStatusIterator(directory)),
        lambda: drain(job.fs.listFiles(job.path(""), True)),
    ]
    with task():
        for size, listing in enumerate(listings, 1):
            job.read(KEY)
            bucket.put(KEY, NEW[:size])
            assert [status.getLen() for status in listing()] == [size]
            assert job.read(KEY) == NEW[:size]


def test_a_version_that_is_gone_before_the_first_byte_ends_the_reuse(job, task, servers, bucket):
    def remember(name, is_known_to_master):
        """Returns the key of an uncached object whose status the task has. The master may know the same version."""
        key = f"{name}/part.parquet"
        bucket.put(key, OLD)
        if is_known_to_master:
            servers.cli("fs", "ls", f"/data/{key}")
        assert length(job, key) == len(OLD)
        return key

    with task():
        for is_known in (False, True):
            key = remember(f"replaced-{is_known}", is_known)
            bucket.put(key, NEW)
            assert job.read(key) == NEW
            assert length(job, key) == len(NEW)

            key = remember(f"deleted-{is_known}", is_known)
            bucket.delete(key)
            for call in (job.read, functools.partial(length, job)):
                with raises("java.io.FileNotFoundException"):
                    call(key)

        # The reader has taken its offset from the old version, so it must not get bytes of the new one.
        key = remember("sought", is_known_to_master=True)
        with raises("java.io.IOException", "open it again"), job.open(key) as stream:
            bucket.put(key, NEW)
            stream.seek(len(OLD) - 8)
            stream.read()
        assert length(job, key) == len(NEW)
