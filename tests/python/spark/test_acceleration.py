"""Transparent acceleration with a healthy cluster."""

import contextlib
import getpass
import re
from pathlib import Path

import pytest

from conftest import eventually
from spark.checks import content, raises, sources, wait_until_cached
from spark.connectors import ACCELERATION, BARE, MASTERS, connector_settings, same_store
from spark.gateway import Job, counting, drain

DATA = content(1)
EXCLUSIVE = {f"{ACCELERATION}.exclusive.namespaces": "data"}


def test_a_warm_read_sends_no_get(job, bucket, direct, behind):
    keys = ["plain", "hour=12%3A30/part-0", "a b+c/数据"]
    for key in keys:
        bucket.put(key, content(key))
        assert sources(job, key, content(key)) == {"fetched": len(DATA)}
    behind.clear()
    for key in keys:
        assert sources(job, key, content(key)) == {"cached": len(DATA)}
    assert direct.requests("GetObject") == behind.requests() == []


def test_changes_in_the_bucket_are_never_read_stale(job, bucket):
    for data in [DATA, content(2), content(3, 10), content(4, 200_000), DATA]:
        bucket.put("table/file", data)
        wait_until_cached(job, "table/file", data)
    bucket.delete("table/file")
    with raises("java.io.FileNotFoundException"):
        job.read("table/file")
    bucket.put("table/new", DATA)
    assert [status.getPath() for status in job.fs.listStatus(job.path("table"))] == [job.path("table/new")]
    wait_until_cached(job, "table/new", DATA)


def test_cached_data_needs_the_jobs_own_access_to_the_store(job, bucket, direct):
    bucket.put("file", DATA)
    wait_until_cached(job, "file", DATA)
    with direct.refuse(), raises("java.io.IOException"):
        job.read("file")


def test_the_toggle_takes_effect_in_a_running_jvm(job, jvm, bucket, direct):
    bucket.put("file", DATA)
    wait_until_cached(job, "file", DATA)
    jvm.site_file.write_text(f"{ACCELERATION}.enabled=false\n")
    eventually(lambda: "cached" not in sources(job, "file", DATA), what="a read that bypasses the cache")
    assert direct.requests("GetObject")
    jvm.site_file.write_text(f"{ACCELERATION}.enabled=true\n")
    wait_until_cached(job, "file", DATA)


def test_a_new_namespace_takes_effect_in_a_running_jvm(start_job, mount, bucket, behind):
    bucket.put_many({"sales/file": DATA, "sales2/file": content(2)})
    job = start_job()
    assert job.read("sales/file") == DATA
    mount("sales", "sales")
    wait_until_cached(job, "sales/file", DATA)
    behind.clear()
    assert job.read("sales2/file") == content(2)
    assert behind.requests() == []


def test_scope_gfs_refuses_paths_outside_the_namespaces(start_job, mount, bucket):
    bucket.put_many({"sales/file": DATA, "other/file": DATA})
    mount("sales", "sales")
    job = start_job({f"{ACCELERATION}.scope": "GFS"})
    assert job.read("sales/file") == DATA
    with raises("java.io.IOException", "namespace"):
        job.read("other/file")


def test_the_site_file_can_name_the_masters(jvm, uri, settings, mount, bucket):
    mount()
    bucket.put("file", DATA)
    # As saved by a Windows editor.
    jvm.site_file.write_bytes(f"\ufeff{MASTERS} = {settings.pop(MASTERS)} \r\n".encode())
    with contextlib.closing(Job(jvm, uri, settings)) as job:
        wait_until_cached(job, "file", DATA)


@pytest.mark.parametrize("scheme", ["cosn"])
@pytest.mark.parametrize(
    "pattern", [r"spark\.hadoop\.(\S+)=(\S+)", "<name>(.+)</name><value>(.+)</value>"], ids=["spark", "hive"]
)
def test_the_lines_in_the_manual_are_sufficient(pattern, scheme, jvm, uri, servers, mount, bucket, direct):
    mount()
    bucket.put("file", DATA)
    pasted = dict(re.findall(pattern, (Path(__file__).parents[3] / "docs/use/spark.md").read_text()))
    assert pasted.pop(MASTERS)
    settings = connector_settings(scheme, direct.server_port) | BARE | pasted | {MASTERS: servers.address}
    with contextlib.closing(Job(jvm, uri, settings)) as job:
        wait_until_cached(job, "file", DATA)


def test_block_locations_name_the_worker(job, bucket):
    bucket.put("table/file", DATA)
    status = job.fs.getFileStatus(job.path("table/file"))
    for _ in ("cold", "warm"):
        (listed,) = drain(job.fs.listLocatedStatus(job.path("table")))
        (found,) = drain(job.fs.listFiles(job.path(""), True))
        assert listed.getPath() == found.getPath() == status.getPath()
        requested = job.fs.getFileBlockLocations(status, 0, len(DATA))
        for (block,) in [requested, listed.getBlockLocations(), found.getBlockLocations()]:
            # The bare connectors report "localhost".
            assert (list(block.getHosts()), block.getOffset(), block.getLength()) == (["127.0.0.1"], 0, len(DATA))
        wait_until_cached(job, "table/file", DATA)


def test_file_context_and_open_file_use_the_cache(job, bucket):
    bucket.put("file", DATA)
    wait_until_cached(job, "file", DATA)
    path = job.path("file")
    context = job.java.org.apache.hadoop.fs.FileContext.getFileContext(path.toUri(), job.configuration)
    builder = job.fs.openFile(path).withFileStatus(job.fs.getFileStatus(path))
    for open_stream in [lambda: context.open(path), lambda: builder.build().get()]:
        with counting(job.java) as counted, contextlib.closing(open_stream()) as stream:
            assert stream.readAllBytes() == DATA
        assert counted["cached"] == len(DATA)


def test_open_file_needs_no_request_for_the_status_that_it_is_given(job, bucket, direct, behind):
    bucket.put("table/file", DATA)
    wait_until_cached(job, "table/file", DATA)
    for data, has_requests in [(DATA, False), (content(2), True), (content(2), False)]:
        bucket.put("table/file", data)
        (status,) = job.fs.listStatus(job.path("table"))
        direct.clear()
        behind.clear()
        with contextlib.closing(job.fs.openFile(status.getPath()).withFileStatus(status).build().get()) as stream:
            assert stream.readAllBytes() == data
        assert (direct.requests(), bool(behind.requests())) == ([], has_requests)


@pytest.mark.full
@pytest.mark.parametrize("scheme", ["s3a"])
@pytest.mark.parametrize("other", ["s3", "s3n"])
def test_the_other_schemes_of_s3_are_cached(other, start_job, mount, bucket, settings):
    mount()
    bucket.put("file", DATA)
    job = start_job({f"fs.{other}.impl": settings["fs.s3a.impl"]}, f"{other}://{bucket.name}")
    wait_until_cached(job, "file", DATA)
    assert job.fs.getFileStatus(job.path("file")).getPath() == job.path("file")


def test_a_job_reads_from_the_store_if_that_refuses_the_namespace(job, start_job, servers, bucket, behind):
    bucket.put("file", DATA)
    gfs = start_job(uri=f"gfs://{servers.address}/data")
    with behind.refuse():
        assert sources(job, "file", DATA) == {"fallback": len(DATA)}
        with raises("org.apache.hadoop.security.AccessControlException", "StoreDeniedException"):
            gfs.read("file")


def test_closing_one_file_system_leaves_the_others_working(job, start_job, bucket):
    bucket.put("file", DATA)
    other = start_job()
    wait_until_cached(other, "file", DATA)
    other.close()
    other.close()
    assert sources(job, "file", DATA) == {"cached": len(DATA)}
    job.write("output", DATA)


def test_hadoop_and_the_master_count_the_bytes(job, servers, bucket, scheme):
    objects = {"file": DATA, "during-outage": content(2, 700)}
    bucket.put_many(objects)

    def bytes_read():
        # Hadoop-COS counts in an inner file system, so add up all classes, as Spark and MapReduce do.
        everything = job.java.org.apache.hadoop.fs.FileSystem.getAllStatistics()
        # A class keeps the scheme of its first use in the shared JVM.
        return sum(each.getBytesRead() for each in everything.toArray() if each.getScheme() in (scheme, "s3", "s3n"))

    before = bytes_read()
    with counting(job.java) as counted:
        for _ in range(3):
            job.read("file")
        with servers.outage("worker-dead"):
            job.read("during-outage")
    assert counted == {"cached": 2 * len(DATA), "fetched": len(DATA), "fallback": 700}
    assert bytes_read() - before == sum(counted.values())

    def reported():
        return {source: servers.metric(f"Client_BytesRead{source.title()}") for source in counted}

    eventually(lambda: reported() == counted, what="the master's counters")


@pytest.mark.full
@pytest.mark.parametrize("scheme", ["s3a"])
def test_an_exclusive_namespace_refuses_direct_uploads_and_bulk_deletes(start_job, mount, uri, bucket):
    mount()
    job = start_job(EXCLUSIVE | same_store(uri))
    job.write("one", DATA)
    job.write("two", DATA)
    (setting,) = EXCLUSIVE
    with raises("java.lang.Exception", setting):
        job.fs.createMultipartUploader(job.path("")).build().startUpload(job.path("new")).get()
    for keys in (["one"], ["one", "two"]):
        paths = job.java.java.util.ArrayList()
        for key in keys:
            paths.add(job.path(key))
        with raises("java.lang.UnsupportedOperationException", setting):
            job.fs.createBulkDelete(job.path("")).bulkDelete(paths)
    assert (bucket.keys(), bucket.open_uploads()) == (["one", "two"], [])


def test_an_exclusive_namespace_serves_metadata_and_writes(start_job, mount, uri, bucket, direct, behind):
    mount()
    job = start_job(EXCLUSIVE | same_store(uri))
    direct.clear()
    job.write("staging/file", content(2))
    job.write("staging/file", DATA)
    assert bucket.contents() == {"staging/file": DATA}
    assert job.fs.rename(job.path("staging"), job.path("table"))
    assert bucket.contents() == {"table/file": DATA}
    assert [status.getPath() for status in job.fs.listStatus(job.path("table"))] == [job.path("table/file")]
    assert sources(job, "table/file", DATA) == {"cached": len(DATA)}
    with raises("java.io.FileNotFoundException", f"{job.uri}/staging"):
        job.fs.getFileStatus(job.path("staging"))
    assert job.fs.delete(job.path("table"), True)
    assert bucket.contents() == {}
    assert direct.requests() == behind.requests("GetObject") == []


def test_an_exclusive_namespace_has_its_own_trash_and_can_be_emptied(start_job, mount, uri, bucket):
    bucket.put_many({"sales/file": DATA, "sales/kept": DATA, "other": DATA})
    mount(prefix="sales")
    job = start_job(EXCLUSIVE | same_store(f"{uri}/sales") | {"fs.trash.interval": 1440})
    trash = job.java.org.apache.hadoop.fs.Trash(job.fs, job.configuration)
    assert trash.moveToTrash(job.path("sales/file"))
    assert sorted(bucket.contents()) == ["other", f"sales/.Trash/{getpass.getuser()}/Current/sales/file", "sales/kept"]
    trash.expungeImmediately()
    assert sorted(bucket.contents()) == ["other", "sales/kept"]
    assert job.fs.delete(job.path("sales"), True)
    assert sorted(bucket.contents()) == ["other"]


@pytest.mark.full
def test_in_an_exclusive_namespace_reads_fall_back_and_changes_do_not(start_job, mount, uri, servers, bucket):
    mount()
    timeouts = {"goosefs.user.network.rpc.timeout": "5s", f"{ACCELERATION}.timeout": "5s"}
    job = start_job(EXCLUSIVE | same_store(uri) | timeouts)
    job.write("file", DATA)
    with servers.outage("master-dead"):
        assert job.read("file") == DATA
        with raises("java.io.IOException"):
            job.fs.delete(job.path("file"), False)
    assert bucket.contents() == {"file": DATA}
