"""S3A of older Hadoop releases, which lack types that the client's classes name."""

import contextlib

import pytest

from spark.checks import content, raises, sources, wait_until_cached
from spark.gateway import Jvm, drain

pytestmark = [pytest.mark.full, pytest.mark.parametrize("scheme", ["s3a"])]

DATA = content(1)


@pytest.fixture
def jvm(hadoop, tmp_path):
    with contextlib.closing(Jvm(tmp_path, ["s3a-sdk1"], hadoop=hadoop)) as jvm:
        yield jvm
        print(jvm.log()[-4000:])


def check_reflection_and_usual_calls(job):
    context = job.java.org.apache.hadoop.fs.FileContext.getFileContext(job.path("").toUri(), job.configuration)
    assert len(job.fs.getClass().getDeclaredMethods()) > 0
    assert len(context.getDefaultFileSystem().getClass().getMethods()) > 0
    job.write("staging/file", DATA)
    job.fs.createFile(job.path("staging/empty")).build().close()
    assert job.fs.rename(job.path("staging"), job.path("out"))
    assert len(list(drain(job.fs.listFiles(job.path("out"), True)))) == 2
    assert job.read("out/file") == context.open(job.path("out/file")).readAllBytes() == DATA
    assert job.fs.delete(job.path("out"), True)


@pytest.mark.parametrize("hadoop", ["hadoop-3.2"])
def test_hadoop_3_2_gets_one_message_and_reads_from_the_store(job, start_job, jvm, servers, behind):
    message = "needs Hadoop 3.3 or later, but this is Hadoop 3.2.4"
    behind.clear()
    check_reflection_and_usual_calls(job)
    (warning,) = jvm.warnings()
    assert message in warning
    assert "NoClassDefFoundError" not in jvm.log()
    assert behind.requests() == []
    with raises("java.io.IOException", message):
        start_job(uri=f"gfs://{servers.address}")


@pytest.mark.parametrize("hadoop", ["hadoop-3.3.1"])
def test_hadoop_3_3_1_serves_known_files_from_the_cache(mount, start_job, jvm, bucket, direct):
    mount(flags=["--freshness", "1h"])
    bucket.put("file", DATA)
    job = start_job()
    check_reflection_and_usual_calls(job)
    wait_until_cached(job, "file", DATA)
    (listed,) = job.fs.listStatus(job.path("file"))
    direct.clear()
    assert job.fs.getFileStatus(job.path("file")).getETag() == listed.getETag()
    assert sources(job, "file", DATA) == {"cached": len(DATA)}
    assert direct.requests() == jvm.warnings() == []
