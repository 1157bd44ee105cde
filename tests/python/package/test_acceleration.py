"""s3:// paths through the cache. The proxy counts the requests of both the job and the cluster."""

import ast
import contextlib
import os
import random
import select
import signal

import goosefs_io
import pytest

from launcher import eventually
from package import scenarios
from stores.proxy import Proxy

pytestmark = pytest.mark.shared_cluster
LARGE = random.Random(0).randbytes(1 << 20)


@pytest.fixture
def start_job(s3_python, s3_variables, bucket):
    """Starts `programs/job.py`, and returns a function that evaluates an expression there. `@` is the bucket."""
    with contextlib.ExitStack() as stack:

        def start(python=s3_python, environment=()):
            variables = s3_variables | dict(environment)
            process = stack.enter_context(scenarios.start("job.serve", python=python, environment=variables))

            def evaluate(expression):
                print(expression.replace("@", f"s3://{bucket.name}"), file=process.stdin, flush=True)
                assert select.select([process.stdout], [], [], scenarios.SECONDS_MAX)[0], "the job hangs"
                return ast.literal_eval(process.stdout.readline())

            return evaluate

        yield start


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
    with proxy.refuse("HeadObject"):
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
def test_other_stores_versions_and_customer_keys_go_to_s3fs(start_job, cluster, bucket, proxy):
    warm(cluster, bucket, proxy, "1h")
    job = start_job()
    other = type(bucket)(bucket.server)
    other.put("small", b"other")
    assert job(f"read('s3://{other.name}/small')") == b"other"
    with Proxy(bucket.server.port) as elsewhere:
        assert job(f"read('@/small', endpoint_url='{elsewhere.endpoint}')") == b"one\ntwo\n"
        assert len(elsewhere.requests("GetObject")) == 1
    assert job("read('@/small?versionId=null')") == job("fs.cat_file('@/small', version_id='null')") == b"one\ntwo\n"
    job("read('@/small', s3_additional_kwargs={'SSECustomerAlgorithm': 'AES256', 'SSECustomerKey': 'k' * 32})")
    assert "x-amz-server-side-encryption-customer-key" in proxy.requests(key="small")[-1].headers
    assert job("sources()")["cache"] == 0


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
