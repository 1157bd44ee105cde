"""Random operations on every access path, beside direct calls on one MinIO bucket. `checker.Rule` has the rules.

Single random operations rarely line up into the sequences that endanger a rule, so such sequences are shuffled in.
"""

import contextlib
import os
import random
import re
import time
from functools import partial

import pytest

from conftest import rounds
from freshness.checker import Rule
from freshness.lake import Lake
from freshness.paths import CachingMount, Downloads, Gfs, Mounted, Native, Package
from full_cache.churn import SMALL_CACHE, Churn
from spark.connectors import accelerated
from spark.gateway import Job, Jvm
from stores.proxy import Proxy

pytestmark = pytest.mark.minio

DIRECTORIES = ["a", "a.b", "a/c"]
KEYS = [f"{directory}/{name}" for directory in DIRECTORIES for name in ["x", "y"]]
# These keep their bytes, and keep their directories from becoming empty.
PERMANENT_KEYS = [f"{directory}/keep" for directory in DIRECTORIES]
CHANGES = ["write", "delete", "copy", "move", "append"]
ACTIONS = [*CHANGES, "write", "status", "list", "list_bucket", "delete_outside"] + ["read", "put_outside"] * 4
OUTDATED_READ_ATTEMPTS = 5
EVICTING_QUOTA_MIB = 8


class RelistingProxy(Proxy):
    """Repeats a listing in which MinIO shows an object as a prefix, as it can while it deletes the object.

    The checker would blame GooseFS for that directory. `test_false_prefixes` covers such listings.
    """

    def _forward(self, *request):
        status, headers, body = super()._forward(*request)
        prefixes = re.findall(rb"<CommonPrefixes><Prefix>([^<]*)/</Prefix>", body)
        if all(prefix.decode() in DIRECTORIES for prefix in prefixes):
            return status, headers, body
        return super()._forward(*request)


class Workload:
    def __init__(self, lake, start_mount, seed, extra_paths=()):
        self.lake = lake
        self.checker = lake.checker
        self.seed = seed
        self.rng = random.Random(seed)
        self.mounts = [start_mount(lake.cluster), start_mount(lake.cluster, "")]
        self.mount = Mounted(self.mounts[0])
        commands = Downloads(lake.cluster) if seed % 2 else Native(lake.cluster)
        self.paths = [lake.gateway, self.mount, commands, Package(lake.cluster), lake.official, *extra_paths]
        self.listers = [*self.paths, CachingMount(self.mounts[1])]
        self.guarded = [(path, action) for path in self.paths for action in path.guarded_changes]
        self.effects = 0

    def run(self, policies, steps):
        """Runs `steps` random operations under each freshness policy in turn, with a restart halfway."""
        try:
            for key in PERMANENT_KEYS:
                self.lake.put_outside(key)
                self.lake.status(self.lake.gateway, key)
            for index, policy in enumerate(policies):
                if index == len(policies) // 2:
                    self.lake.restart()
                self.mix(policy, steps)
                self.compare_everything()
            assert self.effects > len(policies) * steps // 5
            self.check_coverage()
        except Exception as error:
            history = "\n".join(self.checker.history)
            raise AssertionError(f"seed {self.seed}: {error}\n\nHistory:\n{history}") from error

    def mix(self, policy, steps):
        self.lake.set_freshness(policy)
        tasks = [self.random_operation] * steps
        tasks += [partial(self.lake.rewrite_outside, self.rng.choice(keys)) for keys in [KEYS, PERMANENT_KEYS]]
        tasks += [partial(self.watch_outside_job, path) for path in self.listers]
        tasks += [partial(self.change_after_outdated_read, path, action) for path, action in self.guarded]
        self.run_shuffled(tasks)

    def compare_everything(self):
        """Waits out a short bound. The first call on a name refreshes it for all paths, so the order is random."""
        self.lake.set_freshness("1s")
        time.sleep(self.checker.bound_seconds)
        tasks = [partial(self.lake.status, path, key) for path in self.paths for key in KEYS + PERMANENT_KEYS]
        tasks += [partial(self.lake.list, path, directory) for path in self.paths for directory in DIRECTORIES]
        self.run_shuffled(tasks)
        self.checker.check_bucket(self.checker.contents())

    def run_shuffled(self, tasks):
        self.rng.shuffle(tasks)
        for task in tasks:
            self.mount.reader = self.rng.choice(Mounted.READERS)
            task()
            for mount in self.mounts:
                mount.note_progress()

    def random_operation(self):
        action = self.rng.choice(ACTIONS)
        key, source = self.rng.sample(KEYS, 2)
        before = self.checker.contents()
        if action in CHANGES:
            self.lake.change(self.rng.choice([it for it in self.paths if hasattr(it, action)]), action, key, source)
        elif action in ["put_outside", "delete_outside"]:
            getattr(self.lake, action)(key)
        else:
            self.query(action, self.rng.choice(self.paths), key)
        self.effects += self.checker.contents() != before

    def query(self, action, path, key):
        if action == "list_bucket":
            self.lake.list_bucket()
        else:
            getattr(self.lake, action)(path, os.path.dirname(key) if action == "list" else key)
        self.checker.check_bucket(self.checker.contents())

    def watch_outside_job(self, path):
        """Lists a directory before an outside job changes it, and again after a lookup of the job's marker."""
        key = self.rng.choice(KEYS)
        directory = os.path.dirname(key)
        job = self.rng.getrandbits(32)
        part = f"{directory}/part-{job}"
        marker = f"{directory}/done-{job}"
        self.lake.list(path, directory)
        self.rng.choice([self.lake.put_outside, self.lake.delete_outside])(key)
        self.lake.put_outside(part)
        self.lake.put_outside(marker)
        self.rng.choice([self.lake.read, self.lake.status])(path, marker)
        self.lake.list(path, directory)
        self.lake.delete_outside(part)
        self.lake.delete_outside(marker)

    def change_after_outdated_read(self, path, action):
        key, source = self.rng.sample(KEYS, 2)
        self.lake.put_outside(source)
        self.lake.put_outside(key)
        # The second read is current if the bound happens to end before it.
        for _ in range(OUTDATED_READ_ATTEMPTS):
            self.lake.list_bucket()
            self.lake.read(path, key)
            self.lake.put_outside(key)
            self.lake.read(path, key)
            if self.checker.is_guarded(path, key):
                break
        if self.rng.choice([True, False]):
            # The guard must also hold if the master has learned of the new version.
            self.lake.list_bucket()
        # One refusal is not enough, because programs retry.
        for _ in range(2):
            self.lake.change(path, action, key, source)

    def check_coverage(self):
        cases = [(Rule.CONVERGENCE, path) for path in self.paths]
        cases += [(Rule.ORDER, path) for path in self.listers]
        cases += [(Rule.GUARD, path, action) for path, action in self.guarded]
        for case in cases:
            assert self.checker.exercised[case] > 0, f"the run did not exercise {case}"


def seeds(default):
    """Leaves all but one seed to the shard."""
    return [pytest.param(seed, marks=[] if seed == default else pytest.mark.full) for seed in range(rounds(3))]


@pytest.fixture
def proxy(s3_server):
    with RelistingProxy(s3_server.port) as proxy:
        yield proxy


@pytest.fixture
def lake(cluster, bucket, s3):
    return Lake(cluster, bucket, s3)


@pytest.fixture(scope="module")
def jvm(tmp_path_factory):
    with contextlib.closing(Jvm(tmp_path_factory.mktemp("jvm"), [])) as jvm:
        yield jvm


@pytest.mark.parametrize("seed", seeds(default=0))
def test_no_version_is_lost_and_no_read_is_too_old(lake, start_mount, seed):
    Workload(lake, start_mount, seed).run(["default", "1s"], steps=50)


@pytest.mark.parametrize("seed", seeds(default=1))
def test_a_cache_that_is_always_evicting_keeps_the_same_rules(start_cluster, bucket, connect, start_mount, seed):
    cluster = start_cluster(SMALL_CACHE | {"goosefs.worker.tieredstore.level0.dirs.quota": f"{EVICTING_QUOTA_MIB}MB"})
    lake = Lake(cluster, bucket, connect(cluster).client())
    churn = Churn(cluster)
    # Each file has 1 MiB, so a turn reads twice as much as fits.
    churn.paths = churn.paths[: 2 * EVICTING_QUOTA_MIB]
    with churn.running():
        Workload(lake, start_mount, seed).run(["default", "1s"], steps=50)


@pytest.mark.full
@pytest.mark.parametrize("seed", range(rounds(2)))
def test_a_longer_mix_that_includes_gfs_keeps_the_same_rules(lake, cluster, start_mount, jvm, seed):
    with contextlib.closing(Job(jvm, f"gfs://{cluster.address}/data", accelerated(cluster.address))) as job:
        Workload(lake, start_mount, seed, [Gfs(job)]).run(["default", "1s", "1s", "default"], steps=75)
