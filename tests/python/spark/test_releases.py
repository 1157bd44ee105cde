"""Older Hadoop releases, which lack types that the client's classes name."""

import contextlib

import pytest

from spark.checks import content, listed, sources, wait_until_cached
from spark.connectors import ACCELERATION, BARE, same_store
from spark.gateway import Jvm, drain

pytestmark = pytest.mark.full

DATA = content(1)
OTHER = content(2)
OLD_RELEASES = ["hadoop-2.10", "hadoop-3.2"]


@pytest.fixture
def jvm(hadoop, tmp_path):
    with contextlib.closing(Jvm(tmp_path, ["s3a-sdk1", "cosn"], hadoop=hadoop, java=17)) as jvm:
        yield jvm
        print(jvm.log()[-4000:])


@pytest.fixture
def settings(settings, uri):
    return settings | same_store(uri)


def check_reflection_and_usual_calls(job):
    context = job.java.org.apache.hadoop.fs.FileContext.getFileContext(job.path("").toUri(), job.configuration)
    assert len(job.fs.getClass().getDeclaredMethods()) > 0
    assert len(context.getDefaultFileSystem().getClass().getMethods()) > 0
    job.write("staging/file", DATA)
    builder = job.fs.createFile(job.path("staging/empty"))
    # CosN has no createNonRecursive.
    (builder.recursive() if job.uri.startswith("cosn") else builder).build().close()
    assert job.fs.rename(job.path("staging"), job.path("out"))
    assert len(list(drain(job.fs.listFiles(job.path("out"), True)))) == 2
    assert job.read("out/file") == context.open(job.path("out/file")).readAllBytes() == DATA
    assert job.fs.delete(job.path("out"), True)


@pytest.mark.parametrize("hadoop", OLD_RELEASES)
def test_old_releases_accelerate_and_serve_gfs(job, start_job, jvm, servers, bucket, direct, behind):
    check_reflection_and_usual_calls(job)
    for data in (OTHER, DATA):
        bucket.put("file", data)
        wait_until_cached(job, "file", data)
    direct.clear()
    behind.clear()
    assert sources(job, "file", DATA) == {"cached": len(DATA)}
    assert len(direct.requests()) == 1
    assert behind.requests() == []
    job.write("output", DATA)
    assert "output" in listed(servers)

    gfs = start_job(uri=f"gfs://{servers.address}/data")
    check_reflection_and_usual_calls(gfs)
    gfs.write("digits", b"123456789")
    assert gfs.fs.getFileChecksum(gfs.path("digits")).getBytes().hex() == "e3069283"
    assert jvm.java.com.qcloud.cos.goosefs.hadoop.QuotaExceededException("full").getMessage() == "full"
    check_reflection_and_usual_calls(start_job({f"{ACCELERATION}.exclusive.namespaces": "data"}))

    servers.cli("ns", "setPolicy", "--freshness", "1h", "data")
    trusting = start_job({f"{ACCELERATION}.timeout": "31s"})  # Other settings give a new session.
    expected = start_job(BARE).fs.getFileStatus(job.path("file")).toString()
    direct.clear()
    assert trusting.fs.getFileStatus(job.path("file")).toString() == expected
    assert sources(trusting, "file", DATA) == {"cached": len(DATA)}
    assert direct.requests() == jvm.warnings() == []

    servers.close()
    assert sources(job, "file", DATA) == {"fallback": len(DATA)}
    assert "NoClassDefFoundError" not in jvm.log()


@pytest.mark.parametrize("scheme", ["s3a"])
@pytest.mark.parametrize("hadoop", ["hadoop-3.3.1"])
def test_hadoop_3_3_1_serves_known_files_from_the_cache(mount, start_job, jvm, bucket, direct):
    mount(flags=["--freshness", "1h"])
    bucket.put("file", DATA)
    job = start_job()
    check_reflection_and_usual_calls(job)
    wait_until_cached(job, "file", DATA)
    (status,) = job.fs.listStatus(job.path("file"))
    direct.clear()
    assert job.fs.getFileStatus(job.path("file")).getETag() == status.getETag()
    assert sources(job, "file", DATA) == {"cached": len(DATA)}
    assert direct.requests() == jvm.warnings() == []
