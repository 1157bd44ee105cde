"""Bandwidth and request limits. Times are only lower bounds, which hold on any machine."""

import contextlib
import getpass
import json
import re
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from goosefs import WriteType

from conftest import eventually, free_ports
from fuse.mount import Mount, why_unavailable
from launcher import get
from s3.gateway import Endpoint, Upload, local_port
from security.relay import grpc
from stores.cluster import Cluster, store_flags
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY
from web.support import Visitor

pytestmark = pytest.mark.shared_cluster

MIB = 1 << 20
TEXT = "0123456789abcde\n" * (2 * MIB // 16)
DATA = TEXT.encode()
RATE = 4 * MIB
BURST_SECONDS = 0.1
HEARTBEAT = {"goosefs.master.worker.heartbeat.interval": "50ms"}
WORKER_MANAGER = "com.qcloud.cos.goosefs.grpc.block.WorkerManagerMasterClientService"
INVALID_ARGUMENT = 3


@pytest.fixture(scope="module")
def module_cluster(tmp_path_factory):
    settings = HEARTBEAT | {"goosefs.master.persistence.max.concurrent": 2, "goosefs.worker.persist.concurrency": 1}
    settings["goosefs.master.persistence.initial.wait.time"] = "0"
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("cluster"), settings)) as cluster:
        yield cluster.start()


@pytest.fixture
def source(tmp_path):
    path = tmp_path / "source"
    path.write_bytes(DATA)
    return path


def write_through(fs, path, data):
    fs.write_file(path, data, write_type=WriteType.CacheThrough)


def worker_metric(port, name):
    page = eventually(lambda: get(port, "/metrics/prometheus"))
    return int(re.search(rf"^goosefs_worker_{name} (\d+)$", page, re.MULTILINE)[1])


@contextlib.contextmanager
def limited(cluster, kind, value, scope=("--ns", "data")):
    def apply(value, count):
        cluster.cli("limit", "set", *scope, f"--{kind}", value)
        eventually(lambda: worker_metric(cluster.ports["worker_web"], "rate_limits") == count)

    apply(value, 1)
    try:
        yield
    finally:
        apply("none", 0)


@contextlib.contextmanager
def paced(amount, per_second):
    start = time.monotonic()
    yield
    assert time.monotonic() - start >= amount / per_second - BURST_SECONDS


def usage(cluster):
    [rate] = json.loads(cluster.cli("ns", "stat", "data", "--json"))["rates"]
    return rate


@contextlib.contextmanager
def transfers_data_once(cluster, kind, **options):
    with limited(cluster, kind, RATE, **options):
        with paced(len(DATA), RATE):
            yield
        # A server reserves at least a fiftieth of the limit at a time.
        assert len(DATA) <= usage(cluster)["total"] <= len(DATA) + RATE // 50


def test_bandwidth_limits_cached_reads_on_every_transport(cluster, fs):
    write_through(fs, "/data/file", DATA)
    with transfers_data_once(cluster, "bandwidth"):
        assert fs.read_file("/data/file") == DATA
    leases = worker_metric(cluster.ports["worker_web"], "lent_blocks_total")
    with transfers_data_once(cluster, "bandwidth", scope=["--cluster"]):
        assert cluster.cli("fs", "cat", "/data/file") == TEXT
    assert worker_metric(cluster.ports["worker_web"], "lent_blocks_total") == leases


@pytest.mark.parametrize("kind", ["bandwidth", "store-bandwidth"])
def test_bandwidth_limits_writes_on_every_transport(cluster, fs, bucket, source, kind):
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
    with transfers_data_once(cluster, kind):
        write_through(fs, "/data/official", DATA)
    with transfers_data_once(cluster, kind):
        cluster.cli("fs", "copyFromLocal", source, "/data/native")
    with transfers_data_once(cluster, kind):
        Upload(s3, "multipart").put(1, DATA).complete()
    with transfers_data_once(cluster, kind):
        write_behind(cluster, source, "/data/async")
        eventually(lambda: "async" in bucket.keys())
    assert bucket.contents() == dict.fromkeys(["official", "native", "multipart", "async"], DATA)


def write_behind(cluster, source, path):
    cluster.cli("fs", "copyFromLocal", source, path, "-Dgoosefs.user.file.writetype.default=ASYNC_THROUGH")


def test_store_bandwidth_limits_loads_and_misses_but_not_hits(cluster, fs, bucket):
    bucket.put_many({"read": DATA, "loaded": DATA})
    with transfers_data_once(cluster, "store-bandwidth"):
        assert fs.read_file("/data/read") == DATA
    with transfers_data_once(cluster, "store-bandwidth"):
        cluster.cli("fs", "distributedLoad", "/data/loaded")
        assert fs.read_file("/data/loaded") == DATA


def test_store_bandwidth_limits_a_local_store(cluster, fs):
    with limited(cluster, "store-bandwidth", RATE, ["--ns", "/"]), paced(len(DATA), RATE):
        write_through(fs, "/local", DATA)
    assert (cluster.store / "local").read_bytes() == DATA


def test_requests_count_metadata_calls_and_reads(cluster, fs):
    write_through(fs, "/data/file", b"x")
    with limited(cluster, "requests", 20):
        with paced(10, 20):
            for number in range(10):
                fs.mkdir(f"/data/{number}")
                fs.mkdir(f"/unlimited{number}")
        assert usage(cluster)["total"] == 10
        assert cluster.cli("fs", "cat", "/data/file") == "x"
        assert usage(cluster)["total"] == 12


def test_a_user_outside_a_namespace_cannot_use_up_its_requests(cluster):
    cluster.cli("fs", "chmod", "700", "/data")
    with limited(cluster, "requests", 20):
        assert cluster.run("fs", "stat", "/data/file", user="bob").returncode != 0
        assert usage(cluster)["total"] == 0


def test_store_requests_limit_the_master_and_the_worker(cluster, fs, bucket, proxy):
    bucket.put_many({str(number): b"x" for number in range(5)})
    with limited(cluster, "store-requests", 20):
        with paced(6, 20):
            for number in range(5):
                assert fs.read_file(f"/data/{number}") == b"x"
        eventually(lambda: usage(cluster)["total"] == len(proxy.requests()))
        assert len(proxy.requests()) > len(proxy.requests("GetObject")) == 5


def test_a_delayed_read_blocks_nobody_and_does_not_turn_to_the_store(cluster, fs, proxy):
    write_through(fs, "/data/file", DATA)
    options = {
        "goosefs.underfs.s3.endpoint": proxy.endpoint,
        "goosefs.underfs.s3.region": REGION,
        "goosefs.underfs.s3.disable.dns.buckets": "true",
        "s3a.accessKeyId": ACCESS_KEY,
        "s3a.secretKey": SECRET_KEY,
    }
    flags = [f"-Dgoosefs.user.store.option.{key}={value}" for key, value in options.items()]
    port = cluster.ports["worker_web"]
    with ThreadPoolExecutor() as pool, limited(cluster, "bandwidth", 1):
        native = pool.submit(cluster.cli, "fs", "cat", "/data/file", *flags)
        official = pool.submit(fs.read_file, "/data/file")
        eventually(lambda: worker_metric(port, "active_reads") == 2 and worker_metric(port, "budget_held_bytes") == 0)
        write_through(fs, "/neighbour", DATA)
        assert fs.read_file("/neighbour") == DATA
        # These heartbeats outlast the delay after which the client would try the store.
        heartbeats = worker_metric(port, "heartbeats_total")
        eventually(lambda: worker_metric(port, "heartbeats_total") >= heartbeats + 10)
        assert not native.done() and not official.done()
    assert (native.result(), official.result()) == (TEXT, DATA)
    assert proxy.requests("GetObject") == []


def test_delayed_uploads_leave_slots_to_other_namespaces(cluster, bucket, source):
    with limited(cluster, "store-bandwidth", 1):
        for path in ["/data/0", "/data/1", "/data/2", "/uploaded"]:
            write_behind(cluster, source, path)
        eventually((cluster.store / "uploaded").exists)
        assert bucket.keys() == []
    eventually(lambda: bucket.keys() == ["0", "1", "2"])


def test_throttling_shows_in_ns_stat_the_ui_and_metrics(cluster, fs):
    with limited(cluster, "bandwidth", RATE):
        write_through(fs, "/data/file", DATA)
        assert usage(cluster)["throttledSeconds"] > 0
        assert "Rate{scope=namespace, kind=bandwidth, current=" in cluster.cli("ns", "stat", "data")
        assert "Throttled for" in Visitor.logged_in(cluster).get("/namespaces").text
        metrics = eventually(lambda: get(cluster.ports["web"], "/metrics/prometheus"))
        assert f'goosefs_rate_limit{{namespace="/data",kind="bandwidth"}} {RATE}\n' in metrics
        assert f'goosefs_rate_used_total{{namespace="/data",kind="bandwidth"}} {len(DATA)}\n' in metrics


def test_the_official_rpcs_set_the_store_bandwidth_of_the_cluster(start_cluster, bucket):
    login = {"goosefs.security.authentication.type": "NOSASL", "goosefs.security.login.username": getpass.getuser()}
    cluster = start_cluster(HEARTBEAT | login)

    def call(method, message=b""):
        return grpc(f"http://{cluster.address}/{WORKER_MANAGER}/{method}", message=message)

    def double(field, value):
        return struct.pack("<Bd", field << 3 | 1, value)

    assert call("UpdateClusterRateLimit", double(1, float("nan"))).code == INVALID_ARGUMENT
    assert call("UpdateClusterRateLimit", double(1, RATE)).code == 0
    cluster.restart()
    eventually(lambda: worker_metric(cluster.ports["worker_web"], "rate_limits") == 1)
    assert call("GetClusterRateLimit").body.endswith(double(1, RATE))
    assert double(12, RATE) in call("GetWorkerInfoList").body
    bucket.put("file", DATA)
    with paced(len(DATA), RATE):
        cluster.cli("fs", "load", "/data/file")
    assert call("UpdateClusterRateLimit", double(1, 0)).code == 0
    assert call("GetClusterRateLimit").body.endswith(double(1, 0))


@pytest.mark.full
def test_a_limit_holds_across_workers_and_after_a_failover(group, bucket, proxy, tmp_path):
    rpc, web = free_ports(2)
    group.start_worker("second", rpc, web)
    ports = [group.worker_ports[1], web]
    group.run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint))
    objects = {str(number): DATA[: MIB // 4] for number in range(40)}
    bucket.put_many(objects)
    group.run("limit", "set", "--ns", "data", "--bandwidth", str(RATE))
    eventually(lambda: all(worker_metric(port, "rate_limits") == 1 for port in ports))

    def download(target):
        # Each worker may have unused credit, and a burst of its own while it has not found the leader.
        with paced(9 * MIB, RATE):
            group.run("fs", "copyToLocal", "/data", str(target))
        assert {path.name: path.read_bytes() for path in target.iterdir()} == objects

    download(tmp_path / "before")
    assert all(worker_metric(port, "read_bytes_total") > 0 for port in ports)
    group.kill(group.leader())
    eventually(lambda: "rates" in json.loads(group.run("ns", "stat", "data", "--json")))
    download(tmp_path / "after")


@pytest.mark.full
@pytest.mark.skipif(bool(why_unavailable()), reason=why_unavailable() or "")
def test_a_limited_read_on_a_mount_outlasts_its_timeout_while_the_store_is_idle(cluster, bucket):
    bucket.put("f", DATA[:MIB])
    cluster.cli("fs", "load", "/data/f")
    rate = MIB // 8
    with Mount(cluster, options="direct_io,goosefs.fuse.request.timeout=3s") as mount:
        with limited(cluster, "bandwidth", rate), paced(MIB, rate):
            assert (mount / "f").read_bytes() == DATA[:MIB]
