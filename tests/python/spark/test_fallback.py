"""Jobs continue through the original connector while the cache is unusable."""

import contextlib
import zipfile
import zlib

import pytest

from conftest import eventually, free_ports
from spark.checks import SHORT_TIMEOUTS, content, raises, sources, wait_until_cached
from spark.connectors import MASTERS
from spark.gateway import Job, Jvm, counting
from spark.servers import OUTAGES
from stores.jvm import jar

DATA = content(1)
# Exceeds the read-ahead of the client and the worker after a short first read.
LARGE_BYTES = 24 << 20
QUICK_OUTAGES = [name if name == "worker-hung" else pytest.param(name, marks=pytest.mark.full) for name in OUTAGES]


@pytest.fixture
def settings(settings):
    return settings | SHORT_TIMEOUTS


@pytest.mark.parametrize("outage", OUTAGES)
def test_a_job_starts_during_an_outage_and_later_uses_the_cache(outage, servers, mount, start_job, bucket, direct):
    mount()
    bucket.put("file", DATA)
    with servers.outage(outage):
        job = start_job()
        assert sources(job, "file", DATA) == {"fallback": len(DATA)}
        assert direct.requests("GetObject")
        job.write("output", DATA)
    wait_until_cached(job, "output", DATA)


@pytest.mark.parametrize("outage", QUICK_OUTAGES)
def test_an_open_stream_survives_an_outage(outage, servers, job, bucket, direct):
    data = content(2, LARGE_BYTES)
    bucket.put("large", data)
    with open_in_the_cache(job, "large", data) as stream:
        with servers.outage(outage):
            assert job.java.Reads.crc32(stream, LARGE_BYTES) == zlib.crc32(data[100:])
        if outage.startswith("worker"):
            assert direct.requests("GetObject")

        def is_back_in_the_cache():
            with counting(job.java) as counted:
                assert job.java.Reads.positioned(stream, 5, 1000) == data[5:1005]
            return counted["cached"] + counted["fetched"] == 1000

        eventually(is_back_in_the_cache, 60, "the stream's return to the cache")


@pytest.mark.full
def test_a_stream_never_mixes_two_versions(servers, job, bucket):
    data = content(2, LARGE_BYTES)
    bucket.put("large", data)
    with open_in_the_cache(job, "large", data) as stream, servers.outage("worker-dead"):
        bucket.put("large", data[::-1])
        for call in (stream.readAllBytes, stream.close):
            with raises("java.io.IOException", "large changed in the store"):
                call()


def test_an_overwrite_during_an_outage_is_not_read_stale_afterwards(servers, job, bucket):
    bucket.put("file", DATA)
    wait_until_cached(job, "file", DATA)
    with servers.outage("master-dead"):
        job.write("file", content(2))
        assert job.read("file") == content(2)
    wait_until_cached(job, "file", content(2))


@pytest.mark.parametrize("address", ["127.0.0.1:{port}", "127.0.0.1:port{port}"], ids=["unused", "malformed"])
def test_a_wrong_master_address_gives_one_warning(address, jvm, start_job, bucket):
    address = address.format(port=free_ports(1)[0])
    for _ in range(2):
        read_many_files(start_job({MASTERS: address}), bucket)
    (warning,) = eventually(lambda: [line for line in jvm.warnings() if address in line], what="a warning")
    assert MASTERS in warning


@pytest.mark.full
def test_an_unloadable_library_gives_one_warning(scheme, uri, settings, mount, bucket, tmp_path):
    mount()
    damaged = tmp_path / "damaged.jar"
    with zipfile.ZipFile(jar()) as source, zipfile.ZipFile(damaged, "w") as target:
        for name in source.namelist():
            target.writestr(name, b"not a library" if name.endswith(".so") else source.read(name))
    with contextlib.closing(Jvm(tmp_path, [scheme], own_jar=damaged)) as jvm:
        for _ in range(2):
            read_many_files(Job(jvm, uri, settings), bucket)
        (warning,) = jvm.warnings()
    assert "library" in warning


def read_many_files(job, bucket):
    for index in range(5):
        bucket.put(f"file{index}", DATA)
        assert job.read(f"file{index}") == DATA


def open_in_the_cache(job, key, data):
    """Returns a stream that has read its first 100 bytes from a worker."""

    def attempt():
        with contextlib.ExitStack() as on_fallback:
            with counting(job.java) as counted:
                stream = on_fallback.enter_context(job.open(key))
                assert stream.readNBytes(100) == data[:100]
            if not counted["fallback"]:
                on_fallback.pop_all()
                return contextlib.closing(stream)

    return eventually(attempt, 60, "a read from the worker")
