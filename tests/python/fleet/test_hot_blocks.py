"""Extra copies of hot blocks, passive caching, and how readers choose a copy."""

import contextlib
import getpass
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench import network, official_reader
from bench.driver import MIB, content
from bench.split_cluster import SplitCluster
from conftest import eventually, free_ports, get
from failover.test_silent_clients import CLIENT, HOST, add_host, run
from fuse.mount import Mount
from s3.gateway import Endpoint, proxy_process
from security.clusters import SecuredGroup

SECONDS = 60
PATH, LENGTH, READERS = "/hot/0", 2 * MIB, 12
LINK_BYTES_PER_SECOND = 12_000_000
PASSIVE = "-Dgoosefs.user.file.passive.cache.enabled=true"
QUOTA = "goosefs.worker.tieredstore.level0.dirs.quota"


class HotCluster(SplitCluster):
    def put(self, path, data):
        file = self.store / path.lstrip("/")
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(data)

    def cat(self, path, *flags):
        return self.cli(*flags, "fs", "cat", path, text=False)

    def metric(self, worker, name):
        return json.loads(get(self.workers[worker].web_port, "/metrics/json"))[name]

    def each(self, name):
        return [self.metric(worker, name) for worker in range(len(self.workers))]

    def holders(self, path=PATH):
        """Returns the indexes of the workers that the master lists for a file."""
        locations = self.cli("fs", "location", path)
        return [index for index, worker in enumerate(self.workers) if f":{worker.rpc_port}" in locations]

    def read_officially(self, readers=READERS, directory="/hot", length=LENGTH, passes=1):
        self.official.run("read", directory, 1, length, calls=readers * passes, in_flight=readers)

    def heat(self, copies=3, **options):
        eventually(lambda: self.read_officially(**options) or len(self.holders()) == copies, SECONDS, "extra copies")

    def served_by(self, read):
        """Returns the bytes that each worker sends during `read`."""
        before = self.each("read_bytes")
        read()
        return [after - earlier for earlier, after in zip(before, self.each("read_bytes"), strict=True)]

    def restart_master(self):
        [process] = (process for process in self._commands if process.pid == self.master.pid)
        process.kill()
        process.wait()
        self.master = self._start_node("master", "master", self.master.rpc_port, self.master.web_port)
        self.add_workers(0)


def read_in_parallel(read):
    with ThreadPoolExecutor(READERS) as pool:
        assert all(pool.map(lambda _: read() == content(0, LENGTH), range(READERS)))


@pytest.fixture
def stack():
    if reason := network.why_limits_unavailable():
        pytest.skip(reason)
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def start(stack, tmp_path):
    """Starts three workers with slow links, and puts a file at PATH."""

    def start(settings=()):
        links = network.LimitedNetwork(stack)
        cluster = HotCluster(
            tmp_path / "cluster", {"goosefs.master.worker.heartbeat.interval": "200ms"} | dict(settings)
        )
        stack.callback(cluster.close)
        cluster.start().add_workers(2)
        cluster.disable_short_circuit_reads()
        for worker in cluster.workers:
            links.limit(worker.rpc_port, LINK_BYTES_PER_SECOND)
        cluster.put(PATH, content(0, LENGTH))
        cluster.official = stack.enter_context(contextlib.closing(official_reader.start(cluster.address)))
        return cluster

    return start


def test_a_hot_block_spreads_without_the_store_and_readers_share_its_copies(start):
    cluster = start()
    cluster.heat()
    assert sorted(cluster.each("extra_bytes")) == [0, LENGTH, LENGTH]
    assert all(cluster.served_by(cluster.read_officially))
    assert all(cluster.served_by(lambda: [cluster.cat(PATH) for _ in range(9)]))
    assert sum(cluster.each("fetch_bytes")) == LENGTH

    cluster.cli("fs", "free", PATH)
    eventually(lambda: cluster.each("used_bytes") == cluster.each("extra_bytes") == [0, 0, 0], SECONDS)


@pytest.mark.full
def test_a_small_hot_block_spreads_up_to_the_limit(start):
    cluster, small = start({"goosefs.master.hot.block.copies.max": 1}), 100 << 10
    cluster.put(PATH, content(0, small))
    cluster.heat(2, length=small, passes=30)
    cluster.read_officially(length=small, passes=120)
    assert sorted(cluster.each("extra_copied_bytes")) == [0, 0, small]


@pytest.mark.full
def test_an_outside_overwrite_and_a_delete_remove_extra_copies(start):
    cluster = start()
    cluster.heat()
    newer = content(0, LENGTH + 5)
    cluster.put(PATH, newer[::-1])
    assert cluster.cat(PATH, "-Dgoosefs.user.file.metadata.sync.interval=0") == newer[::-1]
    assert all(cluster.cat(PATH) == newer[::-1] for _ in range(3))
    eventually(lambda: cluster.each("extra_bytes") == [0, 0, 0], SECONDS)

    cluster.put(PATH, content(0, LENGTH))
    cluster.cat(PATH, "-Dgoosefs.user.file.metadata.sync.interval=0")
    cluster.heat()
    cluster.cli("fs", "rm", PATH)
    eventually(lambda: cluster.each("used_bytes") == [0, 0, 0], SECONDS)


@pytest.mark.full
def test_extra_copies_survive_restarts_and_count_towards_no_bound(start):
    cluster = start()
    cluster.heat()
    extra = cluster.each("extra_bytes")
    cluster.restart_master()
    cluster.kill_worker(extra.index(LENGTH))
    assert all(cluster.cat(PATH) == content(0, LENGTH) for _ in range(3))
    cluster.start_worker_again(extra.index(LENGTH))
    cluster.restart_master()
    assert cluster.each("extra_bytes") == extra and cluster.holders() == [0, 1, 2]

    # The minimum promotes one extra copy, and the maximum spares the other.
    cluster.cli("fs", "setReplication", "--min", 2, "--max", 2, PATH)
    eventually(lambda: sum(cluster.each("extra_bytes")) == LENGTH, SECONDS, "a promotion")
    eventually(lambda: "COMPLETED" in cluster.cli("job", "ls"), SECONDS, "the repair job")
    assert cluster.holders() == [0, 1, 2]
    assert sum(cluster.each("fetch_bytes")) == LENGTH


@pytest.mark.full
def test_a_pin_protects_one_copy_even_if_only_extra_ones_are_left(start):
    cluster = start({"goosefs.master.worker.timeout": "5s"})
    cluster.heat()
    original = cluster.each("extra_bytes").index(0)
    cluster.kill_worker(original)
    eventually(lambda: cluster.master.metric("Cluster_Workers") == 2, SECONDS)
    del cluster.workers[original]
    cluster.cli("fs", "pin", PATH)
    eventually(lambda: sorted(cluster.each("kept_bytes")) == [0, LENGTH], SECONDS)
    assert sum(cluster.each("extra_bytes")) == LENGTH


@pytest.mark.full
def test_an_unpersisted_block_gains_no_copies(start):
    cluster = start()
    cluster.cli("fs", "mkdir", "/only")
    must_cache = "-Dgoosefs.user.file.writetype.default=MUST_CACHE"
    cluster.cli(must_cache, "fs", "copyFromLocal", cluster.store / "hot/0", "/only/0")
    cluster.read_officially(directory="/only", passes=2)
    cluster.heat()
    assert len(cluster.holders("/only/0")) == 1


@pytest.mark.full
def test_a_block_spreads_for_the_clients_of_a_gateway(start, stack):
    cluster = start()
    _, port = stack.enter_context(proxy_process(cluster, cluster.address))
    s3 = Endpoint.create_key(cluster.cli, port, getpass.getuser()).client()

    def read():
        read_in_parallel(lambda: s3.get_object(Bucket="hot", Key="0")["Body"].read())

    eventually(lambda: read() or len(cluster.holders()) == 3, SECONDS, "extra copies")
    eventually(lambda: all(cluster.served_by(read)), SECONDS, "reads from every copy")
    assert sum(cluster.each("fetch_bytes")) == LENGTH


@pytest.mark.full
def test_a_block_spreads_over_tls(stack, tmp_path):
    links = network.LimitedNetwork(stack)
    group = SecuredGroup(tmp_path / "group", masters=1, workers=3)
    stack.callback(group.stop)
    (group.directory / "ufs/hot").write_bytes(content(0, LENGTH))
    group.start()
    for port, _ in group.workers.values():
        links.limit(port, LINK_BYTES_PER_SECOND)
    options = "direct_io,goosefs.user.short.circuit.enabled=false"
    file = stack.enter_context(Mount(group, "/", options, site=group.admin.site.path)) / "hot"

    def total(name):
        return sum(group.scrape(port, f"goosefs_worker_{name}") for _, port in group.workers.values())

    eventually(lambda: read_in_parallel(file.read_bytes) or total("extra_bytes") == 2 * LENGTH, SECONDS, "extra copies")
    for _ in range(3):
        read_in_parallel(file.read_bytes)
    assert total("fetch_bytes_total") == LENGTH


@pytest.mark.full
def test_a_block_stays_cached_when_its_original_holder_is_drained(start):
    cluster = start({"goosefs.master.worker.list.lifetime": "1s"})
    cluster.heat()
    original = cluster.each("extra_bytes").index(0)
    cluster.cli("fsadmin", "worker", "drain", "--wait", f"127.0.0.1:{cluster.workers[original].rpc_port}")
    cluster.kill_worker(original)
    del cluster.workers[original]
    cluster.read_officially()
    assert cluster.each("fetch_bytes") == [0, 0]


@pytest.mark.full
def test_a_worker_of_release_0_2_gets_no_extra_copy(start, second_binary):
    cluster = start()
    cluster.cat(PATH)
    current, cluster.binary = cluster.binary, second_binary
    cluster.add_workers(1)
    cluster.binary = current
    cluster.heat()
    cluster.read_officially(passes=4)
    assert cluster.holders() == [0, 1, 2]


class TwoHosts(HotCluster):
    """The master and worker 0 run at HOST. Worker 1 runs at CLIENT, in the network namespace `far`."""

    @property
    def address(self):
        return f"{HOST}:{self.ports['rpc']}"

    def on_host(self, worker):
        return network.entered(self.far) if worker else contextlib.nullcontext()

    def metric(self, worker, name):
        with self.on_host(worker):
            return super().metric(worker, name)

    def add_far_worker(self, settings=()):
        self.overrides |= {"goosefs.worker.hostname": CLIENT} | dict(settings)
        with self.on_host(1):
            run("ip link set lo up")
            self.workers.append(self._start_node("worker", "worker1", *free_ports(2)))
        self.add_workers(0)
        self.disable_short_circuit_reads()

    def cat_far(self, path, *flags):
        with self.on_host(1):
            return self.cat(path, *flags)

    def cache_near(self, path):
        self.cat(path)
        eventually(lambda: self.holders(path) == [0], SECONDS)


@pytest.fixture
def two_hosts(stack, tmp_path):
    stack.enter_context(network.private())
    hosts = {"hostname": HOST, "bind.host": "0.0.0.0"}
    settings = {f"goosefs.{role}.{key}": host for role in ("master", "worker") for key, host in hosts.items()}
    cluster = TwoHosts(tmp_path / "cluster", settings | {"goosefs.master.worker.heartbeat.interval": "200ms"})
    stack.callback(cluster.close)
    cluster.far = add_host(stack).partition("=")[2]
    return cluster.start()


def test_the_first_read_of_a_container_makes_a_copy_on_its_nodes_worker(two_hosts):
    cluster = two_hosts
    cluster.put(PATH, content(0, LENGTH))
    cluster.cache_near(PATH)
    cluster.overrides |= {"goosefs.node.name": "second"}
    cluster.add_workers(1)
    # The reader shares neither an address nor a socket with any worker.
    cluster.disable_short_circuit_reads()
    assert cluster.cat_far(PATH, PASSIVE, "-Dgoosefs.node.name=without-workers") == content(0, LENGTH)
    assert cluster.holders() == [0]
    assert cluster.cat_far(PATH, PASSIVE, "-Dgoosefs.node.name=second") == content(0, LENGTH)
    eventually(lambda: cluster.holders() == [0, 1], SECONDS)


def test_passive_caching_keeps_a_copy_that_local_readers_prefer(two_hosts, stack):
    cluster = two_hosts
    cluster.put(PATH, content(0, LENGTH))
    cluster.cache_near(PATH)
    cluster.add_far_worker()
    assert cluster.served_by(lambda: cluster.cat_far(PATH)) == [LENGTH, 0]
    assert cluster.cat_far(PATH, PASSIVE) == content(0, LENGTH)
    eventually(lambda: cluster.holders() == [0, 1], SECONDS)
    assert (cluster.each("extra_bytes"), cluster.each("fetch_bytes")) == ([0, LENGTH], [LENGTH, 0])

    assert cluster.served_by(lambda: [cluster.cat(PATH) for _ in range(3)]) == [3 * LENGTH, 0]
    assert cluster.served_by(lambda: [cluster.cat_far(PATH) for _ in range(3)]) == [0, 3 * LENGTH]
    with cluster.on_host(1):
        cluster.official = stack.enter_context(contextlib.closing(official_reader.start(cluster.address)))
    assert cluster.served_by(lambda: cluster.read_officially(3)) == [0, 3 * LENGTH]


@pytest.mark.full
def test_a_worker_in_another_container_of_the_host_keeps_passive_copies(two_hosts):
    cluster = two_hosts
    cluster.put("/set/last", content(0, LENGTH))
    cluster.cache_near("/set/last")
    cluster.disable_short_circuit_reads()
    # The reader has its own network namespace, and reaches only the socket of the new worker.
    cluster.add_workers(1)
    for number in range(30):
        cluster.put(f"/set/{number}", b"x")
    assert cluster.cat_far("/set/*", PASSIVE) == 30 * b"x" + content(0, LENGTH)
    eventually(lambda: cluster.holders("/set/last") == [0, 1], SECONDS)


@pytest.mark.full
@pytest.mark.parametrize("limit", ["quarter", "share", "restriction", "file size"])
def test_extra_copies_obey_the_limits_of_the_cache(two_hosts, tmp_path, limit):
    cluster, lake = two_hosts, tmp_path / "lake"
    lake.mkdir()
    (lake / "large").write_bytes(content(0, 3 * LENGTH))
    cluster.cli("ns", "create", "lake", lake)
    cluster.put(PATH, content(0, LENGTH))
    for path in ("/lake/large", PATH):
        cluster.cache_near(path)
    if limit == "share":
        cluster.cli("ns", "setCacheShare", "--max", 4, "lake")
    if limit == "restriction":
        (tmp_path / "allowed").write_text("/lake/other\n")
        cluster.cli("ns", "cacheRestrict", "--apply", tmp_path / "allowed")
    settings = {"quarter": {QUOTA: "20MB"}, "file size": {"goosefs.worker.read.cache.file.size.max": "3MB"}}
    cluster.add_far_worker(settings.get(limit, {QUOTA: "100MB"}))

    for path in ("/lake/large", PATH):
        cluster.cat_far(path, PASSIVE)
    eventually(lambda: cluster.holders() == [0, 1] and cluster.each("extra_bytes") == [0, LENGTH], SECONDS)


@pytest.mark.full
def test_a_file_that_stays_open_on_a_mount_moves_to_its_passive_copy(two_hosts, stack):
    if not os.path.exists("/dev/fuse"):
        pytest.skip("needs /dev/fuse")
    cluster, data = two_hosts, content(0, 8 * LENGTH)
    cluster.put(PATH, data)
    cluster.cache_near(PATH)
    cluster.add_far_worker()
    with cluster.on_host(1):
        mount = stack.enter_context(Mount(cluster, "/hot", PASSIVE.removeprefix("-D")))
    file = stack.enter_context(open(mount / "0", "rb"))

    def read():
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        assert os.pread(file.fileno(), len(data), 0) == data

    eventually(lambda: [sent > 0 for sent in cluster.served_by(read)] == [False, True], SECONDS, "local reads")
    assert cluster.each("fetch_bytes") == [len(data), 0]
