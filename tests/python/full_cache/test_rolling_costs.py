"""Rolling warming costs no store traffic and displaces no other data. Whatever disturbs it only pauses it."""

import collections
import time
from unittest import mock

import pytest

from bench.split_cluster import Node, SplitCluster
from conftest import Group
from full_cache.conftest import GETS_MAX, assert_gains
from full_cache.loaders import Shares, TrainingJob, load, side_by_side
from full_cache.orders import ORDERS, interleaved, shuffled
from full_cache.workloads import CACHED_TARGET, WARM_UP_EPOCHS, hot_set
from launcher import eventually

pytestmark = pytest.mark.full

# Per byte read, compared with a cluster whose warming is off.
EXTRA_BYTES_MAX = 0.05
# Per read. With a third cached, rolling makes about three times as many.
PREFETCHES_MIN = 0.1
# Without rolling, ordinary eviction removes up to a tenth of the loaded files. Replacement would remove nearly all.
LOADED_EVICTED_MAX = 0.2
# Rolling stops two seconds after the last read.
QUIET_SECONDS = 3


@pytest.fixture
def start_pair(start_training_cache, data_set):
    """Starts a cache with default settings, and one whose warming is off."""
    return lambda **options: [start_training_cache(data_set(), warms=warms, **options) for warms in (True, False)]


def assert_costs_no_more(jobs, work):
    """Runs the jobs of a pair of caches, and returns the shares of the one that warms."""
    warmed, unwarmed = side_by_side(jobs, work)
    print(f"with warming: {warmed}; without: {unwarmed}")
    assert unwarmed.prefetches < PREFETCHES_MIN
    assert warmed.store_bytes <= unwarmed.store_bytes + EXTRA_BYTES_MAX
    return warmed


@pytest.mark.parametrize("order", ORDERS)
def test_no_order_of_reads_costs_more_store_bytes(start_pair, connect, data_set, order):
    jobs = [TrainingJob(cache.proxy, [connect(cache)], data_set(), ORDERS[order]) for cache in start_pair()]
    assert_costs_no_more(jobs, lambda job: job.measure(3))


def test_a_second_user_pauses_it(start_pair, connect, data_set):
    caches = start_pair()
    jobs = [TrainingJob(cache.proxy, [connect(cache, user="alice")], data_set()) for cache in caches]
    assert assert_costs_no_more(jobs, lambda job: job.measure(1)).prefetches >= PREFETCHES_MIN

    # The second user reads so little that the passes are still epochs.
    period = 20
    for job, cache in zip(jobs, caches, strict=True):
        job.readers = job.readers * period + [connect(cache, user="bob")]
        job.order = lambda rng, files: interleaved(shuffled(rng, files), shuffled(rng, files), period)
    assert_costs_no_more(jobs, lambda job: job.run(1))
    assert assert_costs_no_more(jobs, lambda job: job.run(1)).prefetches == 0


def test_a_hot_set_beside_the_training_keeps_its_hits(start_training_cache, connect, data_set):
    cache = start_training_cache(data_set(), share=0.45)
    reader = connect(cache)
    hot = hot_set(cache, reader, 0.25)
    job = TrainingJob(cache.proxy, [reader], data_set())
    period = 3
    job.read([file for _ in range(WARM_UP_EPOCHS) for file in interleaved(job.next_epoch(), hot, period)])
    files = interleaved(job.next_epoch() + job.next_epoch(), hot, period)
    hot_meter = cache.meter(files[period :: period + 1])
    shares = job.read(files)
    assert hot_meter() <= CACHED_TARGET
    assert shares.prefetches >= PREFETCHES_MIN


def test_the_loaded_and_the_pinned_part_of_the_tree_stay(start_training_cache, connect, data_set):
    files = data_set()
    cache = start_training_cache(files, share=0.5)
    reader = connect(cache)
    root = files[0].key.partition("/")[0]
    loaded = [file for file in files if file.key.startswith(f"{root}/0/")]
    pinned = [file for file in files if file.key.startswith(f"{root}/1/")]
    cache.cluster.cli("fs", "distributedLoad", f"/data/{root}/0")
    cache.cluster.cli("fs", "pin", f"/data/{root}/1")
    reader.read(pinned)
    pinned_meter = cache.meter(pinned)
    shares = TrainingJob(cache.proxy, [reader], files).measure(2)
    fetches = collections.Counter(get.key for get in cache.proxy.gets)
    evicted = [file for file in loaded if fetches[file.key] > 1]
    print(f"{len(evicted)} of {len(loaded)} loaded files were evicted")
    assert len(evicted) <= LOADED_EVICTED_MAX * len(loaded)
    assert pinned_meter() == 0
    assert shares.prefetches >= PREFETCHES_MIN


def test_an_idle_reader_causes_no_fetches_and_gains_again_when_it_returns(start_training_cache, connect, data_set):
    cache = start_training_cache(data_set())
    store = cache.proxy
    job = TrainingJob(store, [connect(cache)], data_set())
    job.run(WARM_UP_EPOCHS)
    epoch = job.next_epoch()
    # Most files are then neither read nor cached.
    pause = len(epoch) // 4
    reads = load(job.readers, epoch[:pause])
    eventually(lambda: time.monotonic() - max(reads[-1].end, store.gets[-1].end) > QUIET_SECONDS, what="a quiet store")
    idle = Shares.of(store, reads)
    print(f"until the store was quiet: {idle}")
    # Each read allows one fetch, of its own file or of a replacement.
    assert idle.gets <= 1
    assert idle.prefetches >= PREFETCHES_MIN

    assert_gains(Shares.of(store, reads + load(job.readers, epoch[pause:] + job.next_epoch())))


def test_a_directory_that_the_reader_may_no_longer_enter_is_not_fetched(start_training_cache, connect, data_set):
    files = data_set()
    cache = start_training_cache(files)
    job = TrainingJob(cache.proxy, [connect(cache, user="alice")], files)
    job.run(WARM_UP_EPOCHS)
    closed = f"{files[0].key.partition('/')[0]}/0"
    cache.cluster.cli("fs", "chmod", "700", f"/data/{closed}")
    closed_meter = cache.meter([file for file in files if file.key.startswith(f"{closed}/")])
    shares = job.read([file for file in job.next_epoch() if not file.key.startswith(f"{closed}/")])
    assert shares.prefetches >= PREFETCHES_MIN
    assert closed_meter() == 0


class ThreeMasters(SplitCluster):
    def __init__(self, directory, settings):
        super().__init__(directory, settings)
        self.group = Group(directory)

    @property
    def address(self):
        return self.group.addresses("rpc")

    def start(self):
        self.group.form()
        self._find_leader()
        self.add_workers(1)
        return self

    def kill_leader(self):
        """Returns when the workers have registered with its successor."""
        self.group.kill(self.group.leader())
        self._find_leader()
        self.add_workers(0)

    def close(self):
        self.group.stop()
        super().close()

    def _find_leader(self):
        leader = self.group.leader()
        ports = self.group.ports[leader]
        name = f"master{leader}"
        self.master = Node(self.group.processes[name].pid, self.directory / name, ports["rpc"], ports["web"])

    def _command(self, command, name):
        return self.group.command([command], name, self.overrides)


def test_it_resumes_after_a_failover(start_training_cache, connect, data_set):
    cache = start_training_cache(data_set(), cluster_type=ThreeMasters)
    job = TrainingJob(cache.proxy, [connect(cache)], data_set())
    job.run(WARM_UP_EPOCHS)
    epoch = job.next_epoch()
    half = len(epoch) // 2
    reads = load(job.readers, epoch[:half])
    assert Shares.of(job.store, reads).prefetches >= PREFETCHES_MIN
    cache.cluster.kill_leader()
    assert Shares.of(job.store, reads + load(job.readers, epoch[half:])).gets <= GETS_MAX
    assert job.run(WARM_UP_EPOCHS).gets <= GETS_MAX
    assert_gains(job.run(1))


def test_an_older_worker_costs_nothing_and_its_upgrade_brings_the_gain(start_pair, connect, data_set, sixth_binary):
    caches = start_pair(share=1 / 6)
    for cache in caches:
        with mock.patch.object(cache.cluster, "binary", sixth_binary):
            cache.cluster.add_workers(1)
    jobs = [TrainingJob(cache.proxy, [connect(cache)], data_set()) for cache in caches]
    assert_costs_no_more(jobs, lambda job: job.measure(1))
    caches[0].restart_worker(1)
    jobs[0].readers = [connect(caches[0])]
    assert_gains(jobs[0].measure(1))


def test_an_older_mount_costs_nothing_and_its_upgrade_brings_the_gain(start_pair, connect, data_set, sixth_binary):
    """The older mount does not report the opens that the kernel's pages serve."""
    caches = start_pair()
    jobs = []
    for cache in caches:
        mounts = [connect(cache, "mount", keeps_pages=True)]
        with mock.patch.object(cache.cluster, "binary", sixth_binary):
            mounts.append(connect(cache, "mount", keeps_pages=True))
        jobs.append(TrainingJob(cache.proxy, mounts, data_set()))
    assert_costs_no_more(jobs, lambda job: job.measure(1))
    jobs[0].readers[1] = connect(caches[0], "mount", keeps_pages=True)
    assert_gains(jobs[0].measure(1))
