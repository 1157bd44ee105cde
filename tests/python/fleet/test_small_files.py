"""Small files in packs, through the official client, with kills, flipped bits and an outside writer."""

import contextlib
import random
from concurrent.futures import ThreadPoolExecutor

import goosefs
import pytest

from bench.split_cluster import SplitCluster
from conftest import eventually, get
from fleet.conftest import KIB, SECONDS, check_files, content
from stores.cluster import Cluster


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path, {"goosefs.worker.tieredstore.level0.dirs.quota": "16MB"})
    yield cluster.start()
    cluster.close()


def store_files(cluster, name, count, size=lambda _: 4 * KIB):
    files = {f"/{name}/{n}": content(f"{name}{n}", size(n)) for n in range(count)}
    (cluster.store / name).mkdir()
    for path, data in files.items():
        (cluster.store / path[1:]).write_bytes(data)
    return files


def metric(cluster, name):
    page = eventually(lambda: get(cluster.ports["worker_web"], "/metrics/prometheus"))
    return float(page.split(f"\ngoosefs_worker_{name} ")[1].split()[0])


def cache_files(cluster, pattern):
    return list((cluster.directory / "cache").rglob(pattern))


def test_packed_files_stay_cached_across_a_restart_and_are_freed(cluster):
    files = store_files(cluster, "read", 200, lambda n: 1 + n * n * 3)
    check_files(cluster.client(), files)
    written, writer = {f"/written/{n}": content(n, 4 * KIB) for n in range(100)}, cluster.client()
    for path, data in written.items():
        writer.write_file(path, data, write_type=goosefs.WriteType.CacheThrough, recursive=True)
    eventually(lambda: len(cache_files(cluster, "*.data")) < 100, SECONDS, "the written files to be packed")
    cluster.stop()
    cluster.start()
    check_files(cluster.client(), files | written)
    assert metric(cluster, "fetch_bytes_total") == 0
    cluster.cli("fs", "rm", "-R", "/read", "/written")
    eventually(lambda: not cache_files(cluster, "*.pack"), SECONDS, "the packs to be deleted")


@pytest.mark.full
def test_a_cache_of_release_0_2_is_packed_and_survives_a_rollback(tmp_path, second_binary):
    def restart_worker(binary):
        cluster.kill_worker(0)
        cluster.binary = binary
        worker = cluster.start_worker_again(0)
        eventually(lambda: worker.metric("goosefs_worker_registrations_total"), SECONDS, "the registration")
        return worker

    def sidecars():
        return len(list((tmp_path / "worker0").rglob("*.meta")))

    with contextlib.closing(SplitCluster(tmp_path, {})) as cluster:
        current = cluster.start().binary
        files = store_files(cluster, "set", 300)
        restart_worker(second_binary)
        cluster.cli("fs", "distributedLoad", "/set")
        eventually(lambda: sidecars() == len(files), SECONDS, "the sidecars to be written")

        worker = restart_worker(current)
        eventually(lambda: sidecars() < 100, SECONDS, "the blocks to be packed")
        check_files(cluster.client(), files)
        assert worker.metric("goosefs_worker_fetch_bytes_total") == 0

        # The old release leaves the packs alone, so they still have the version that is overwritten here.
        restart_worker(second_binary)
        files["/set/0"] = b"newer"
        (cluster.store / "set/0").write_bytes(b"newer")
        cluster.cli("fs", "loadMetadata", "-R", "-F", "/set")
        check_files(cluster.client(), files)
        worker = restart_worker(current)
        check_files(cluster.client(), files)
        eventually(lambda: worker.metric("goosefs_worker_blocks") == len(files), SECONDS, "the old version's removal")


def test_kills_flipped_bits_and_overwrites_never_yield_wrong_bytes(cluster):
    files, rng = store_files(cluster, "set", 600, lambda _: 40 * KIB), random.Random(1)
    for round_number in range(3):
        client, sample = cluster.client(), rng.sample(sorted(files), 500)
        with ThreadPoolExecutor(8) as pool:
            assert list(pool.map(client.read_file, sample)) == [files[path] for path in sample]
        # The data set exceeds the cache, so the worker is evicting and compacting.
        cluster.kill()
        for file in cache_files(cluster, "packs/*"):
            if data := bytearray(file.read_bytes()):
                data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
                file.write_bytes(data)
        files[sample[-1]] = content(round_number, 40 * KIB)
        (cluster.store / sample[-1][1:]).write_bytes(files[sample[-1]])
        cluster.start()
        cluster.cli("fs", "loadMetadata", "-R", "-F", "/set")
        assert metric(cluster, "damaged_blocks_total") > 0
    check_files(cluster.client(), files)
