"""Each kind of slow job gets its own diagnosis from the doctor, and a healthy one gets none."""

import contextlib
import itertools
import json
import re
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.network import private, why_limits_unavailable
from conftest import eventually, get
from launcher import ServerProcess, command_line
from monitoring.activity import MIB, SOURCES, await_row, top
from monitoring.saturation import assert_no_advice_for_a_while, repeating
from stores.cluster import Cluster, store_flags
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY
from zones.region import Namespace

pytestmark = pytest.mark.full

QUOTA = "goosefs.worker.tieredstore.level0.dirs.quota"
SERVER_HOST = "10.0.0.1"
JOB_HOST = "10.0.0.2"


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


def connect_host(cleanup, worker_port):
    """Connects a new host to this one. The worker on `worker_port` may send it 6 MiB per second."""
    host = Namespace(cleanup)
    for command in [
        f"ip link add downlink type veth peer name uplink netns {host.path}",
        f"ip address add {SERVER_HOST}/24 dev downlink",
        "ip link set downlink up",
        "tc qdisc add dev downlink root handle 1: htb",
        "tc class add dev downlink parent 1: classid 1:1 htb rate 6mibps burst 256k cburst 256k quantum 65536",
        f"tc filter add dev downlink parent 1: protocol ip u32 match ip sport {worker_port} 0xffff flowid 1:1",
    ]:
        subprocess.run(command.split(), check=True)
    host.ip(f"address add {JOB_HOST}/24 dev uplink")
    host.ip("link set uplink up")
    return host


def limited_bytes():
    """Returns the bytes that the kernel has sent under the limit of `connect_host`."""
    statistics = subprocess.check_output(["tc", "-s", "class", "show", "dev", "downlink"], text=True)
    return int(re.search(r"Sent (\d+) bytes", statistics)[1])


# The larger file takes more than 10 s to reach the new worker, because the copy shares the saturated link.
@pytest.mark.parametrize("size", [2 * MIB, 8 * MIB])
def test_a_saturated_worker(tmp_path, size):
    if reason := why_limits_unavailable():
        pytest.skip(reason)
    with contextlib.ExitStack() as cleanup:
        cleanup.enter_context(private())
        hosts = {}
        for role in ["master", "worker"]:
            hosts |= {f"goosefs.{role}.hostname": SERVER_HOST, f"goosefs.{role}.bind.host": "0.0.0.0"}
        cluster = Cluster(tmp_path / "first", hosts)
        cleanup.callback(cluster.close)
        job_host = connect_host(cleanup, cluster.ports["worker"])
        cluster.start()
        (cluster.store / "model").write_bytes(b"x" * size)
        cluster.cli("fs", "load", "/model")
        remote = {"GOOSEFS_MASTER_ADDR": f"{SERVER_HOST}:{cluster.ports['rpc']}"}
        sizes = []

        def read():
            with job_host.entered():
                sizes.append(len(cluster.cli("fs", "cat", "/model", environment=remote)))

        with repeating(read, threads=8):
            found = diagnosis(cluster, "saturated-worker")
            assert f"{SERVER_HOST}:{cluster.ports['worker']}" in found["evidence"] and "network" in found["evidence"]
            assert limited_bytes() >= sum(sizes)

            settings = cluster.settings() | {
                "goosefs.master.hostname": SERVER_HOST,
                "goosefs.worker.hostname": JOB_HOST,
                "goosefs.work.dir": tmp_path / "second",
                "goosefs.security.secret.key.file": cluster.directory / "secret.key",
                QUOTA: "64MB",
            }
            command = command_line(cluster.binary, shlex.split(found["command"])[1:], settings)
            with job_host.entered():
                second = ServerProcess(command, tmp_path / "second.log", env=cluster.environment)
                cleanup.callback(second.close)
                second.wait_for_http(cluster.ports["worker_web"])
            eventually(lambda: JOB_HOST in cluster.cli("fs", "location", "/model"), 90, "a copy on the new worker")

            earlier_limited_bytes = limited_bytes()
            earlier_reads = len(sizes)
            eventually(lambda: advice(cluster) == [], 40, "the advice to end")
            assert_no_advice_for_a_while(lambda: advice(cluster))
        assert set(sizes) == {size}
        # The limited link has carried at most the eight reads that were in progress, and their headers.
        assert limited_bytes() - earlier_limited_bytes < 9 * size < sum(sizes[earlier_reads:])


def test_a_namespace_that_bypasses_the_cache(start_cluster, bucket, proxy):
    cluster = start_cluster(flags=("--rPolicy", "NO_CACHE"))
    read_all(cluster.client(), upload(bucket, 5, 2 * MIB) * 2)
    follow(cluster, diagnosis(cluster, "bypass"))
    paths = upload(bucket, 1, MIB, "next/{}")
    read_all(cluster.client(), paths * 2)
    assert await_row(cluster, "/data/next", 2 * MIB)["cacheBytes"] == MIB


def test_the_advice_for_a_namespace_whose_name_looks_like_an_option_runs_as_printed(start_local, tmp_path):
    cluster = start_local()
    store = tmp_path / "store"
    store.mkdir()
    (store / "f").write_bytes(b"x" * 20 * MIB)
    cluster.cli("ns", "create", "--rPolicy", "NO_CACHE", "/-lake", store)
    cluster.cli("fs", "cat", "/-lake/f")
    found = diagnosis(cluster, "bypass")
    follow(cluster, found)
    assert "rPolicy=CACHE," in cluster.cli("ns", "stat", "/-lake")
    # The other diagnoses name the namespace in the same way.
    name = shlex.split(found["command"])[-1]
    cluster.cli("ns", "setCacheShare", "--min", "0", "--max", "100", name)
    cluster.cli("limit", "set", "--ns", name, "--bandwidth", "none")

    cluster.cli("fs", "cp", f"file://{__file__}", "/-lake/g", "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
    refusal = cluster.run("ns", "delete", name).stderr
    commands = re.findall("`(.*?)`", refusal)
    assert len(commands) == 2, refusal
    for command in commands:
        follow(cluster, {"command": command})
    assert "-lake" not in cluster.cli("ns", "ls")


def test_a_directory_that_a_restriction_excludes(start_cluster, bucket, proxy, tmp_path):
    # For this long, the worker remembers that it may not cache a file.
    cluster = start_cluster({"goosefs.master.right.lifetime": "2s"})
    fs = cluster.client()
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
