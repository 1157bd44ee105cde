"""A slow or failing store is retried and reported, and does not affect other stores."""

import json

import pytest

from conftest import eventually
from freshness.support import INTERVAL, known, metric
from stores.cluster import store_flags
from stores.proxy import Proxy
from stores.s3 import Bucket

FRESHNESS = ["--freshness", "100ms"]
KEYS = [f"d/{number}" for number in range(100)]
WARNING = "serving the last known metadata"
RECOVERY = "no longer serving stale metadata"


@pytest.fixture
def cluster(start_cluster, bucket):
    cluster = start_cluster({INTERVAL: "100ms", "goosefs.master.ttl.checker.interval": "100ms"}, flags=FRESHNESS)
    bucket.put_many(dict.fromkeys([*KEYS, "file"], b"old"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    return cluster


@pytest.fixture
def length(cluster):
    fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})
    return lambda path: fs.get_status(path).length


@pytest.fixture
def other_proxy(s3_server):
    with Proxy(s3_server.port) as proxy:
        yield proxy


@pytest.fixture
def other_bucket(cluster, s3_server, other_proxy):
    bucket = Bucket(s3_server)
    bucket.put("file", b"old")
    cluster.mount("other", f"s3://{bucket.name}/", other_proxy.endpoint, *FRESHNESS)
    cluster.cli("fs", "ls", "/other")
    return bucket


def await_stale_answer(cluster, length, path):
    before = metric(cluster, "FreshnessStaleAnswers")
    eventually(lambda: length(path) == 3 and metric(cluster, "FreshnessStaleAnswers") > before, what="a stale answer")


def stat_all(length):
    assert {length(f"/data/{key}") for key in KEYS} == {3}


def reported(cluster):
    stores = json.loads(cluster.run("fsadmin", "doctor", "stores", "--json").stdout)["stores"]
    return {store["mount"]: store["error"] for store in stores}


def test_a_hanging_store_does_not_keep_another_stale(cluster, length, proxy, other_bucket, other_proxy):
    with proxy.hold():
        await_stale_answer(cluster, length, "/data/file")
        stat_all(length)
        with other_proxy.hold():
            await_stale_answer(cluster, length, "/other/file")
        other_bucket.put("file", b"newer")
        eventually(lambda: length("/other/file") == 5)
        eventually(lambda: metric(cluster, "FreshnessStaleStores") == 1)


def test_a_hanging_store_does_not_stop_the_polls_of_another(cluster, bucket, proxy, other_bucket):
    bucket.put_many({f"synced{number}/file": b"x" for number in range(8)})
    cluster.cli("fs", "ls", "-f", "/data")
    for number in range(8):
        cluster.cli("fs", "startSync", f"/data/synced{number}")
    with proxy.hold("ListObjects") as held:
        held.wait(8)
        cluster.cli("fs", "startSync", "/other")
        other_bucket.put("added", b"x")
        eventually(lambda: "added" in known(cluster, "/other"))


def test_a_hanging_store_does_not_stop_expiry_in_another(cluster, proxy, other_bucket):
    with proxy.hold(("DeleteObject", "DeleteObjects")) as held:
        cluster.cli("fs", "setTtl", "--action", "delete", "/data/d", "1ms")
        held.wait()
        cluster.cli("fs", "setTtl", "--action", "delete", "/other/file", "1ms")
        eventually(lambda: other_bucket.keys() == [])


def test_an_expired_token_is_reported_once_and_retried_with_backoff(cluster, length, bucket, proxy):
    def count_requests():
        proxy.clear()
        stat_all(length)
        return len(proxy.requests())

    with proxy.refuse(status=400, code="ExpiredToken"):
        await_stale_answer(cluster, length, f"/data/{KEYS[0]}")
        eventually(lambda: count_requests() <= 10, what="backoff")
        error = reported(cluster)["/data"]
        assert "ExpiredToken" in error and "serving stale metadata" in error
        assert metric(cluster, "FreshnessStaleStores") == 1
        bucket.put("file", b"newer")
    eventually(lambda: RECOVERY in cluster.output() and not reported(cluster), what="recovery without a reader")
    eventually(lambda: length("/data/file") == 5)
    (warning,) = (line for line in cluster.output().splitlines() if WARNING in line)
    assert "/data" in warning


def test_refused_paths_are_reported_and_leave_the_others_fresh(cluster, length, bucket, proxy):
    with proxy.refuse(key="d/*"):
        await_stale_answer(cluster, length, f"/data/{KEYS[0]}")
        stat_all(length)
        bucket.put("file", b"newer")
        eventually(lambda: stat_all(length) or length("/data/file") == 5)
        assert "403" in reported(cluster)["/data"]
    eventually(lambda: not reported(cluster))


def test_a_change_is_seen_although_no_call_gets_a_response_in_time(cluster, length, bucket, proxy):
    def step():
        with proxy.hold():
            return length("/data/file") == 5

    with proxy.hold():
        await_stale_answer(cluster, length, "/data/file")
        bucket.put("file", b"newer")
    eventually(step)


@pytest.mark.parametrize("command", ["update", "delete"])
def test_a_changed_namespace_forgets_its_failure(cluster, length, proxy, other_proxy, command):
    with proxy.refuse():
        await_stale_answer(cluster, length, "/data/file")
        assert metric(cluster, "FreshnessStaleStores") == 1
        cluster.cli("ns", command, "data", *(store_flags(other_proxy.endpoint) if command == "update" else []))
        eventually(lambda: metric(cluster, "FreshnessStaleStores") == 0)
        assert not reported(cluster)
