"""Nearly all of the quota holds data, unless a watermark or the disk's reserve sets a lower limit."""

import shutil
import subprocess

import pytest

from bench.split_cluster import SplitCluster
from full_cache.cache import TIERS
from full_cache.data import MIB, PACKED, UNPACKED
from full_cache.workloads import CACHED_TARGET, fetched
from launcher import eventually

DISK_BYTES = 16 * MIB


def test_a_load_of_most_of_the_quota_survives_a_few_other_reads(start_cache, connect):
    cache = start_cache()
    reader = connect(cache)
    loaded = cache.upload("loaded", 0.88)
    cache.cluster.cli("fs", "distributedLoad", "/data/loaded")
    reader.read(cache.upload("other", 0.09))
    assert fetched(cache, reader, loaded) == 0
    assert cache.used_share() >= 0.95


@pytest.mark.full
@pytest.mark.parametrize("name, high, low", [("high", 0.8, 0.7), ("high", 0.5, 0.5), ("low", 0.95, 0.4)])
def test_one_explicit_watermark_keeps_the_earlier_default_of_the_other(start_empty_cache, connect, name, high, low):
    value = high if name == "high" else low
    cache = start_empty_cache(settings={f"{TIERS}.level0.watermark.{name}.ratio": value})
    reader = connect(cache)
    below = cache.upload("below", high - 0.01)
    reader.read(below)
    assert fetched(cache, reader, below) == 0
    reader.read(cache.upload("above", 0.02))
    eventually(lambda: cache.used_share() <= low + 0.015, what="eviction to the low watermark")
    assert cache.used_share() >= low - 0.025


class SmallDiskCluster(SplitCluster):
    """The worker's cache directory is a tmpfs in a private mount namespace."""

    def _command(self, command, name):
        script = f'mkdir "$0"; mount -t tmpfs -o size={DISK_BYTES} tmpfs "$0"; exec "$@"'
        mount = ["unshare", "--mount", "sh", "-ec", script, self.directory / name / "cache"]
        return (mount if command == "worker" else []) + super()._command(command, name)

    def free_share(self):
        [worker] = self.workers
        return shutil.disk_usage(f"/proc/{worker.pid}/root{worker.directory}/cache").free / DISK_BYTES


@pytest.mark.full
@pytest.mark.parametrize("file_bytes", [2 * PACKED, UNPACKED], ids=["packed", "unpacked"])
def test_a_quota_above_the_size_of_the_disk_leaves_a_twentieth_free(start_cache, connect, tmp_path, file_bytes):
    if subprocess.run(["unshare", "--mount", "mount", "-t", "tmpfs", "tmpfs", tmp_path]).returncode:
        pytest.skip("mounting a tmpfs needs root")
    quota_bytes = DISK_BYTES * 3 // 2
    cache = start_cache(
        file_bytes=file_bytes, files_per_worker=quota_bytes // file_bytes, cluster_type=SmallDiskCluster
    )
    reader = connect(cache)
    files = cache.upload("new", 0.25)
    for file in files:
        reader.read([file])
        eventually(lambda: cache.cluster.free_share() >= 0.045, what="the reserve")
    assert cache.cluster.free_share() <= 0.2
    assert fetched(cache, reader, files) <= CACHED_TARGET
