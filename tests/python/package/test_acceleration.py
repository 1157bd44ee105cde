"""s3:// paths through the cache. The proxy counts the requests of both the job and the cluster."""

import os
import random
import signal

import goosefs_io
import pytest

from launcher import eventually
from package import scenarios
from stores.proxy import Proxy

pytestmark = pytest.mark.shared_cluster
LARGE = random.Random(0).randbytes(1 << 20)


def warm(cluster, bucket, proxy, freshness="default"):
    bucket.put_many({"small": b"one\ntwo\n", "large": LARGE})
    cluster.cli("ns", "setPolicy", "--freshness", freshness, "data")
    cluster.cli("fs", "load", "/data")
    proxy.clear()


def test_reads_come_from_the_cache_at_the_stores_version(start_job, cluster, bucket, proxy, tmp_path):
    warm(cluster, bucket, proxy)
    job = start_job()
    assert job("list(fs.open('@/small'))") == [b"one\n", b"two\n"]
    assert job("fs.cat_file('@/large', start=-9)") == LARGE[-9:]
    job(f"fs.get_file('@/large', '{tmp_path}/copy')")
    assert (tmp_path / "copy").read_bytes() == LARGE
    assert [request.operation for request in proxy.requests()] == ["HeadObject"] * 3
    assert job("sources()") == {"cache": 17 + len(LARGE), "store": 0}

    assert len(job("fs.ls('@')")) == 2
    bucket.put("small", b"replaced since the listing")
    assert job("read('@/small')") == b"replaced since the listing"
    bucket.delete("small")
    assert job("read('@/small')") == job("fs.cat('@/small')") == "FileNotFoundError"
    with proxy.refuse(("HeadObject", "GetObject")):
        assert job("read('@/large')") == "PermissionError"


@pytest.mark.full
def test_a_freshness_duration_saves_all_requests_but_hides_no_known_change(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy, "1h")
    job = start_job()
    assert job("[read('@/small'), read('@/large')]") == [b"one\ntwo\n", LARGE]
    assert job("fs.cat_ranges(['@/small', '@/large', '@/small'], None, None)") == [b"one\ntwo\n", LARGE, b"one\ntwo\n"]
    assert job("[fs.exists('@/small'), fs.isfile('@/small'), fs.size('@/small')]") == [True, True, 8]
    assert proxy.requests() == []
    assert job("fs.info('@/small') == fs.info('@/small', refresh=True)") is True

    bucket.put("large", b"listed")
    job("fs.ls('@')")
    assert job("fs.cat('@/large')") == b"listed"
    bucket.put("small", b"outside")
    job("[fs.invalidate_cache(), (file := fs.open('@/small', 'ab')).write(b'!'), file.close()]")
    assert cluster.cli("fs", "cat", "/data/small") == "outside!"
    assert job("read('@/small')") == b"outside!"
    job("fs.rm('@/large')")
    assert cluster.run("fs", "cat", "/data/large").returncode != 0


@pytest.mark.full
def test_a_refresh_keeps_the_key_of_a_file_and_reveals_its_deletion(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy, "1h")
    job = start_job()
    assert job("str(fs.info('@/small'))") == job("str(fs.info('@/small', refresh=True))")
    bucket.delete("small")
    assert job("fs.info('@/small', refresh=True)") == job("fs.cat('@/small')") == "FileNotFoundError"
    assert job("fs.exists('@/small')") is False
    bucket.put("small", b"back")
    assert job("read('@/small')") == b"back"


@pytest.mark.parametrize("key", ["goosefs.security.token", "goosefs.user.store.option.s3a.secretKey"])
def test_secrets_stay_out_of_the_environment(key):
    before = dict(os.environ)
    with pytest.raises(ValueError, match=f"{key} is secret"):
        goosefs_io.accelerate(settings={key: "value"})
    assert os.environ == before


@pytest.mark.full
def test_a_version_that_neither_cache_nor_store_has_is_not_opened(start_job, cluster, bucket):
    cluster.cli("ns", "setPolicy", "--freshness", "1h", "data")
    bucket.put_many({"small": b"old", "batch": b"old", "large": LARGE})
    cluster.cli("fs", "ls", "/data")
    bucket.put_many(dict.fromkeys(["small", "batch", "large"], b"newer"))
    assert start_job()("[read('@/small'), fs.cat('@/batch'), read('@/large')]") == [b"newer"] * 3


@pytest.mark.full
def test_other_buckets_versions_and_customer_keys_go_to_s3fs(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy, "1h")
    job = start_job()
    other = type(bucket)(bucket.server)
    other.put("small", b"other")
    assert job(f"read('s3://{other.name}/small')") == b"other"
    assert job("read('@/small?versionId=null')") == job("fs.cat_file('@/small', version_id='null')") == b"one\ntwo\n"
    job("read('@/small', s3_additional_kwargs={'SSECustomerAlgorithm': 'AES256', 'SSECustomerKey': 'k' * 32})")
    assert "x-amz-server-side-encryption-customer-key" in proxy.requests(key="small")[-1].headers
    assert job("sources()")["cache"] == 0


def test_a_job_at_another_endpoint_reads_its_own_stores_version(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy, "1h")
    job = start_job()
    with Proxy(bucket.server.port) as elsewhere:
        options = f"endpoint_url='{elsewhere.endpoint}'"
        assert job(f"read('@/small', {options})") == b"one\ntwo\n"
        assert [request.operation for request in elsewhere.requests()] == ["HeadObject"]
        assert proxy.requests() == []

        headers = {"etag": '"staging"', "content-length": 7}
        with elsewhere.respond(key="small", headers=headers, body=b"staging"):
            assert job(f"fsspec.filesystem('s3', {options}).cat_file('@/small')") == b"staging"


@pytest.mark.parametrize("freshness", ["default", "1h"])
def test_missing_keys_and_ranges_take_no_more_requests_than_s3fs(start_job, cluster, bucket, proxy, freshness):
    warm(cluster, bucket, proxy, freshness)
    job = start_job()
    ranges = "cat_ranges(['@/large'] * 100, list(range(100)), list(range(5, 105)))"
    assert job(f"fs.{ranges}") == [LARGE[start : start + 5] for start in range(100)]
    assert len(proxy.requests()) == (1 if freshness == "default" else 0)

    for call in ["cat_file('@/missing')", "cat_file('@/missing', start=1)", "open('@/missing')"]:
        proxy.clear()
        assert job(f"plain().{call}") == "FileNotFoundError"
        expected = len(proxy.requests())
        proxy.clear()
        assert job(f"fs.{call}") == "FileNotFoundError"
        assert len(proxy.requests()) <= expected, call


@pytest.mark.full
@pytest.mark.parametrize("freshness", ["default", "strict", "1h"])
def test_zarr_takes_no_more_requests_than_with_s3fs(frames_python, s3_variables, cluster, bucket, proxy, freshness):
    cluster.cli("ns", "setPolicy", "--freshness", freshness, "data")
    url = f"s3://{bucket.name}"
    options = {"python": frames_python, "environment": s3_variables}
    scenarios.run("arrays.write", url, **options)
    counts = {}
    for mode in ["plain", "accelerated", "accelerated"]:
        for name in ["sparse", "sharded"]:
            proxy.clear()
            scenarios.run("arrays.read", url, name, mode, **options)
            counts[name, mode] = len(proxy.requests())
    print(counts)
    assert counts["sparse", "accelerated"] <= counts["sparse", "plain"]
    assert counts["sharded", "accelerated"] <= counts["sharded", "plain"]


def test_no_read_joins_a_check_that_was_already_sent(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy)
    job = start_job()
    with proxy.hold("HeadObject", after=True, times=1) as held:
        job("(early := concurrent.futures.ThreadPoolExecutor().submit(fs.cat_file, '@/small', start=0, end=3)) and 0")
        held.wait()
        bucket.put("small", b"new content")
        assert job("fs.cat_file('@/small', start=0, end=3)") == b"new"
    assert job("early.result()") in (b"one", b"new")


def test_an_open_file_has_the_size_and_the_blocks_that_s3fs_gives_it(start_job, bucket):
    bucket.put_many({"ten": b"0123456789", "cold": 3 * LARGE})
    job = start_job()
    assert job("fs.open('@/ten', size=4).read()") == b"0123"
    assert job("(file := fs.open('@/cold')).read(10)") == LARGE[:10]
    bucket.put("cold", b"replaced")
    assert job("read('@/cold')") == b"replaced"
    assert job("file.read()") == (3 * LARGE)[10:]


def test_an_open_file_keeps_its_cached_version_when_the_object_is_replaced(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy)
    job = start_job()
    assert job("(file := fs.open('@/large')).size") == len(LARGE)
    bucket.put("large", b"replaced")
    assert job("file.read()") == LARGE


def test_a_refused_read_has_the_error_of_s3fs(start_job, cluster, bucket, proxy, tmp_path):
    warm(cluster, bucket, proxy)
    job = start_job()

    def assert_same_error(call, expected):
        error = job(f"error_of(lambda: fs.{call})")
        assert error == job(f"error_of(lambda: plain().{call})")
        assert error.startswith(expected)

    with proxy.refuse(("HeadObject", "GetObject"), code="InvalidAccessKeyId"):
        assert_same_error("cat_file('@/small', start=1)", "PermissionError")
        assert_same_error(f"get_file('@/small', '{tmp_path}/copy')", "PermissionError")
    with proxy.refuse("ListObjects"):
        assert job("fs.cat_file('@/missing', start=1)") == "FileNotFoundError"


@pytest.mark.own_cluster
def test_a_job_outlives_a_dead_cache(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy)
    job = start_job()
    assert job("fs.cat('@/small')") == b"one\ntwo\n"
    cluster.kill()
    assert job("[fs.cat('@/small'), read('@/large')]") == [b"one\ntwo\n", LARGE]
    assert job("sources()") == {"cache": 8, "store": 8 + len(LARGE)}


@pytest.mark.full
def test_a_user_who_cannot_see_the_endpoint_checks_the_store_once(start_job, secured, bucket, proxy):
    secured.mount("data", f"s3://{bucket.name}/", proxy.endpoint)
    bucket.put("private", b"data")
    warm(secured, bucket, proxy, "1h")
    secured.cli("fs", "chmod", "-R", "755", "/data")
    proxy.clear()
    job = start_job(environment=secured.token_user("ann").site.environment | {"GOOSEFS_MASTER_ADDR": secured.address})
    assert job("[read('@/small'), fs.cat('@/large')]") == [b"one\ntwo\n", LARGE]
    assert [request.operation for request in proxy.requests()] == ["HeadObject"]
    secured.cli("fs", "chmod", "600", "/data/private")
    assert job("[fs.cat('@/private'), read('@/private')]") == [b"data"] * 2
    assert len(proxy.requests("GetObject")) == 2


@pytest.mark.full
@pytest.mark.parametrize("python", ["s3_python", "oldest_python"])
def test_forked_and_spawned_workers_use_the_cache(request, start_job, cluster, bucket, proxy, python):
    warm(cluster, bucket, proxy)
    job = start_job(request.getfixturevalue(python))
    for method in ["fork", "spawn", "forkserver"]:
        assert job(f"read_in_worker('{method}', '@/large')") == {"cache": 3 * len(LARGE), "store": 0}
    assert proxy.requests("GetObject") == []


@pytest.mark.full
def test_only_the_launcher_changes_an_unmodified_script(s3_python, s3_variables, cluster, bucket, proxy, tmp_path):
    warm(cluster, bucket, proxy)
    script = tmp_path / "script.py"
    script.write_text("import sys, s3fs\nsys.exit(len(s3fs.S3FileSystem().cat(sys.argv[1])))")
    for launcher, gets in [(["-m", "goosefs_io", "run"], 0), ([], 1)]:
        with scenarios.launch([s3_python, *launcher, script, f"s3://{bucket.name}/small"], s3_variables) as process:
            assert process.wait(scenarios.SECONDS_MAX) == 8
        assert len(proxy.requests("GetObject")) == gets


@pytest.mark.full
@pytest.mark.own_cluster
@pytest.mark.parametrize("outage", ["kill", "freeze"])
def test_a_job_outlives_the_cache_and_returns_to_it(start_job, cluster, bucket, proxy, outage):
    bucket.put_many({"open": b"stays", "replaced": b"old"})
    warm(cluster, bucket, proxy)
    job = start_job()
    assert job("len(files := [fs.open('@/open'), fs.open('@/replaced'), fs.open('@/large')])") == 3
    bucket.put("replaced", b"new")
    if outage == "kill":
        cluster.kill()
    else:
        cluster.process.send_signal(signal.SIGSTOP)
    assert job("[files[0].read(), read('@/small')]") == [b"stays", b"one\ntwo\n"]
    assert job("files[1].read()") == "FileExpired"
    assert job("sources()") == {"cache": 0, "store": 13}
    assert job("read_in_worker('fork', '@/small')") == {"cache": 0, "store": 24}
    job("fs.pipe('@/output', b'saved') and None")
    assert bucket.get("output") == b"saved"

    if outage == "kill":
        cluster.start()
    else:
        cluster.process.send_signal(signal.SIGCONT)
    eventually(lambda: job("read('@/small') and sources()")["cache"])
    assert job("files[2].read()") == LARGE
    assert job("sources()")["cache"] > len(LARGE)
