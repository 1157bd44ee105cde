"""Each kind of slow job gets its own diagnosis from the doctor, and a healthy one gets none."""

import contextlib
import itertools
import json
import re
import shlex
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.network import LimitedNetwork, why_limits_unavailable
from conftest import eventually, free_ports, get
from launcher import ServerProcess, command_line
from monitoring.activity import MIB, SOURCES, await_row, top
from stores.cluster import store_flags
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

pytestmark = pytest.mark.full

QUOTA = "goosefs.worker.tieredstore.level0.dirs.quota"


def upload(bucket, count, size, key="set/{}"):
    files = {key.format(number): b"x" * size for number in range(count)}
    bucket.put_many(files)
    return [f"/data/{key}" for key in files]


def read_all(fs, paths, threads=1):
    with ThreadPoolExecutor(threads) as pool:
        return sum(map(len, pool.map(fs.read_file, paths)))


def add_latency(proxy):
    proxy.compute(None, lambda _: time.sleep(0.05))


def advice(cluster, user=None):
    return json.loads(cluster.cli("fsadmin", "doctor", "speed", "--json", user=user))["speed"]


def diagnosis(cluster, cause):
    """Waits for advice, which must name only this cause and leave the exit code at 0."""
    found = eventually(lambda: advice(cluster), 60, cause)
    assert [it["cause"] for it in found] == [cause], found
    text = cluster.cli("fsadmin", "doctor")
    print(cluster.cli("top"))
    assert found[0]["command"] in text and "Nothing is wrong" not in text
    return found[0]


def follow(cluster, found):
    cluster.cli(*shlex.split(found["command"])[1:])


def is_cached(fs, paths, proxy):
    proxy.clear()
    read_all(fs, paths)
    return not proxy.requests("GetObject")


def test_a_healthy_cold_run_gets_no_advice_even_in_a_full_cache(start_cluster, bucket, proxy):
    cluster = start_cluster({QUOTA: "24MB"})
    paths = upload(bucket, 20, 2 * MIB) + upload(bucket, 100, 1000, "small/{}/f")
    proxy.refuse("GetObject", status=503, code="SlowDown", times=2)
    add_latency(proxy)
    size = read_all(cluster.client(), paths, 8)
    eventually(lambda: sum(map(top(cluster)["total"].get, SOURCES)) == size)
    assert top(cluster)["total"]["storeWaitUs"] > 0
    assert cluster.cli("fsadmin", "doctor").startswith("Nothing is wrong")


@pytest.mark.parametrize("count", [5, 30])
def test_a_cache_that_is_too_small(start_cluster, bucket, proxy, tmp_path, count):
    site = tmp_path / "site"
    site.write_text(f"{QUOTA}=24MB")
    cluster = start_cluster(environment={"GOOSEFS_CONFIG_FILE": str(site)})
    fs = cluster.client()
    paths = upload(bucket, count, 30 * MIB // count)
    read_all(fs, paths * 3)
    await_row(cluster, "/data/set", 90 * MIB)
    found = diagnosis(cluster, "cache-too-small")
    assert "With 48.00MB instead of 24.00MB" in found["evidence"] and QUOTA in found["remedy"]
    assert "with 2 times the capacity" in cluster.cli("fsadmin", "report", "cache")

    site.write_text(f"{QUOTA}=48MB")
    follow(cluster, found)
    eventually(lambda: is_cached(fs, paths, proxy))
    eventually(lambda: advice(cluster) == [], what="the advice to end")


def test_a_cache_share_that_is_too_small(start_cluster, bucket, proxy):
    cluster = start_cluster({QUOTA: "100MB"})
    cluster.cli("ns", "setCacheShare", "--max", "5", "data")
    paths = upload(bucket, 15, MIB)
    fs = cluster.client()
    read_all(fs, paths * 12)
    found = diagnosis(cluster, "cache-share")
    assert "may use 5% of the cache" in found["evidence"]
    follow(cluster, found)
    eventually(lambda: is_cached(fs, paths, proxy))
    assert advice(cluster) == []


@pytest.mark.parametrize("flags", [("--freshness", "20ms"), ("--rPolicy", "5")])
def test_reads_that_wait_for_rechecks(start_cluster, bucket, proxy, flags):
    cluster = start_cluster(flags=flags)
    fs = cluster.client()
    paths = upload(bucket, 80, 1000, "set/{}/f")
    cluster.cli("fs", "load", "/data/set", user="loader")
    add_latency(proxy)
    read_all(fs, paths, 4)
    found = diagnosis(cluster, "rechecks")
    assert " in /data/set " in found["evidence"] and advice(cluster, "bystander") == []
    assert "--freshness 1d" in found["command"], "a pasted command must keep staleness bounded"

    follow(cluster, found)
    proxy.clear()
    read_all(fs, paths, 4)
    assert proxy.requests() == [] and advice(cluster) == []


def test_reads_of_the_root_store_that_wait_for_rechecks(start_local, bucket, proxy):
    settings = dict(option.split("=", 1) for option in store_flags(proxy.endpoint)[1::2])
    settings["goosefs.master.mount.table.root.freshness"] = "20ms"
    cluster = start_local(settings, arguments=["--root-ufs", f"s3://{bucket.name}/"])
    paths = [path.removeprefix("/data") for path in upload(bucket, 80, 1000, "set/{}/f")]
    cluster.cli("fs", "load", "/set", user="loader")
    add_latency(proxy)
    read_all(cluster.client(), paths, 4)
    key, value = re.fullmatch(r"goosefs master -D(.*)=(.*)", diagnosis(cluster, "rechecks")["command"]).groups()

    # `goosefs local` takes the settings of its master.
    cluster.overrides[key] = value
    cluster.restart()
    fs = cluster.client()
    read_all(fs, paths, 4)
    proxy.clear()
    read_all(fs, paths, 4)
    assert proxy.requests() == [] and advice(cluster) == []


def test_a_throttling_store(cluster, fs, bucket, proxy):
    paths = upload(bucket, 40, MIB // 2, "it's a set/{}")
    unread = upload(bucket, 4, MIB // 2, "it's a set/later/{}")
    fs.list_status("/data/it's a set")
    refusals = itertools.cycle([True, True, False])
    with proxy.refuse("GetObject", where=lambda _: next(refusals), status=503, code="SlowDown"):
        read_all(fs, paths, 8)
        found = diagnosis(cluster, "store-throttling")
        assert shlex.split(found["command"])[-1] == "/data/it's a set"
        follow(cluster, found)
    assert is_cached(fs, paths + unread, proxy)


@pytest.mark.parametrize("limit", ["--bandwidth 1MB", "--requests 8", "--store-bandwidth 1MB"])
def test_a_rate_limit(cluster, fs, bucket, limit):
    flag, value = limit.split()
    paths = upload(bucket, 8, MIB // 2)
    fs.list_status("/data/set")
    # The second limit is never reached, and must not be blamed.
    cluster.cli("limit", "set", "--ns", "data", flag, value, "--store-requests", "100000")
    eventually(lambda: "goosefs_worker_rate_limits 2" in get(cluster.ports["worker_web"], "/metrics/prometheus"))
    read_all(fs, paths, 8)
    found = diagnosis(cluster, "rate-limit")
    assert found["command"] == f"goosefs limit set --ns data {flag} none"
    follow(cluster, found)
    assert advice(cluster) == []


def test_a_saturated_worker(start_local, tmp_path):
    if reason := why_limits_unavailable():
        pytest.skip(reason)
    with contextlib.ExitStack() as cleanup:
        network = LimitedNetwork(cleanup)
        cluster = start_local()
        (cluster.store / "model").write_bytes(b"x" * 4 * MIB)
        cluster.cli("fs", "load", "/model")
        network.limit(cluster.ports["worker"], 6 * MIB)

        def read(is_done):
            while not is_done.is_set():
                assert len(cluster.cli("fs", "cat", "/model", "-Dgoosefs.user.short.circuit.enabled=false")) == 4 * MIB

        def read_until(condition, what):
            is_done = threading.Event()
            with ThreadPoolExecutor(8) as pool:
                readers = [pool.submit(read, is_done) for _ in range(8)]
                try:
                    eventually(condition, 90, what)
                finally:
                    is_done.set()
            for reader in readers:
                reader.result()

        read_until(lambda: advice(cluster), "advice")
        found = diagnosis(cluster, "saturated-worker")
        assert cluster.worker_address in found["evidence"] and "network" in found["evidence"]

        rpc, web = free_ports(2)
        settings = cluster.settings() | {
            "goosefs.work.dir": tmp_path / "second",
            "goosefs.security.secret.key.file": cluster.directory / "secret.key",
            "goosefs.worker.rpc.port": rpc,
            "goosefs.worker.web.port": web,
            "goosefs.worker.tieredstore.level0.dirs.quota": "64MB",
        }
        command = command_line(cluster.binary, shlex.split(found["command"])[1:], settings)
        second = ServerProcess(command, tmp_path / "second.log", env=cluster.environment)
        cleanup.callback(second.close)
        second.wait_for_http(web)
        read_until(lambda: f":{rpc}" in cluster.cli("fs", "location", "/model"), "the new worker to share the load")


def test_a_namespace_that_bypasses_the_cache(start_cluster, bucket, proxy):
    cluster = start_cluster(flags=("--rPolicy", "NO_CACHE"))
    read_all(cluster.client(), upload(bucket, 5, 2 * MIB) * 2)
    follow(cluster, diagnosis(cluster, "bypass"))
    paths = upload(bucket, 1, MIB, "next/{}")
    read_all(cluster.client(), paths * 2)
    assert await_row(cluster, "/data/next", 2 * MIB)["cacheBytes"] == MIB


def test_a_directory_that_a_restriction_excludes(cluster, fs, bucket, proxy, tmp_path):
    listed = tmp_path / "paths"
    listed.write_text("/data/hot\n")
    cluster.cli("ns", "cacheRestrict", "-apply", listed)
    paths = upload(bucket, 5, 2 * MIB)
    read_all(fs, paths * 2)
    found = diagnosis(cluster, "bypass")
    assert " in /data/set " in found["evidence"]

    [listing] = re.findall("`goosefs (.*?)`", found["remedy"])
    allowed = re.findall(r"/data/\S+", cluster.cli(*listing.split()))
    assert allowed == ["/data/hot"]
    listed.write_text("\n".join([*allowed, "/data/set"]))
    follow(cluster, {"command": found["command"].replace("FILE", str(listed))})
    eventually(lambda: is_cached(fs, paths, proxy))


def test_a_job_that_bypasses_the_cache(cluster, bucket, proxy):
    [path] = upload(bucket, 1, 20 * MIB)
    job = ["fs", "cat", path, "-Dgoosefs.user.file.readtype.default=NO_CACHE"]
    cluster.cli(*job, user="ann")
    found = diagnosis(cluster, "bypass")
    assert "user ann in /data/set" in found["evidence"] and "readtype" in found["remedy"]
    assert len(advice(cluster, "ann")) == 1 and advice(cluster, "bob") == []

    follow(cluster, found)
    proxy.clear()
    assert len(cluster.cli(*job, user="ann")) == 20 * MIB
    assert not proxy.requests("GetObject")


def test_a_job_that_falls_back_to_the_store(cluster, bucket, proxy):
    [path] = upload(bucket, 1, 20 * MIB)
    cluster.cli("fs", "ls", "/data/set")
    options = {
        "goosefs.underfs.s3.endpoint": f"http://127.0.0.1:{bucket.server.port}",
        "goosefs.underfs.s3.region": REGION,
        "goosefs.underfs.s3.disable.dns.buckets": "true",
        "s3a.accessKeyId": ACCESS_KEY,
        "s3a.secretKey": SECRET_KEY,
    }
    with proxy.hold("GetObject"):
        cluster.cli("fs", "cat", path, *(f"-Dgoosefs.user.store.option.{key}={it}" for key, it in options.items()))
    found = diagnosis(cluster, "bypass")
    assert "20.00MB directly from the store" in found["evidence"]
    # This advice only leads to the cause.
    with proxy.refuse("ListObjects"):
        assert cluster.worker_address in cluster.run(*shlex.split(found["command"])[1:]).stdout
