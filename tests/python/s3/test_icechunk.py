"""Icechunk's garbage collection through the gateway keeps the chunks that another program has committed directly."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import extras
from conftest import eventually
from s3.test_revalidation import DISTURBANCES, await_stale_answers
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

pytestmark = [pytest.mark.full, pytest.mark.minio, pytest.mark.shared_cluster]

DRIVER = Path(__file__).parent / "sdks/icechunk_driver.py"
UNCOMMITTED_CHUNKS = 4


def options(bucket, url, key_id, secret):
    keys = {"access_key_id": key_id, "secret_access_key": secret}
    return {"bucket": bucket, "endpoint_url": url, "region": REGION} | keys


@pytest.fixture(params=["default", "1h"])
def step(request, start_cluster, connect, bucket):
    """Runs a step of the driver, whose repository has one commit and has been read through the gateway."""
    gateway = connect(start_cluster(flags=["--freshness", request.param]))
    storages = {
        "direct": options(bucket.name, f"http://127.0.0.1:{bucket.server.port}", ACCESS_KEY, SECRET_KEY),
        "gateway": options("data", gateway.url, gateway.key_id, gateway.secret),
    }
    command = [extras.environment("icechunk") / "python", "-I", DRIVER, json.dumps(storages)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, env=clean_environment(), **pipes) as driver:

        def run(name):
            print(name, file=driver.stdin, flush=True)
            line = driver.stdout.readline()
            assert line, f"the driver ended during the step {name!r}; its error is on stderr"
            return json.loads(line)

        try:
            assert run("read") == [1]
            yield run
        finally:
            driver.kill()


def test_a_collection_keeps_a_direct_commit(step):
    step("commit")
    await_stale_answers()
    assert step("collect until now") == UNCOMMITTED_CHUNKS
    assert step("read directly") == step("read") == [2]


def test_a_collection_keeps_a_commit_just_before_it(step):
    step("commit")
    assert step("collect") == UNCOMMITTED_CHUNKS
    assert step("read directly") == step("read") == [2]


@pytest.mark.parametrize("disturbance", DISTURBANCES)
def test_a_collection_waits_for_a_slow_or_throttled_check(step, proxy, disturbance):
    step("commit")
    with ThreadPoolExecutor(1) as pool, DISTURBANCES[disturbance](proxy, "arrays/repo") as rule:
        collection = pool.submit(step, "collect")
        eventually(lambda: rule.requests or collection.done(), 60)
        await_stale_answers()
    assert collection.result() == UNCOMMITTED_CHUNKS
    assert step("read directly") == [2]
