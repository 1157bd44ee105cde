"""Cold small files are fetched ahead of a program that reads them through a mount."""

import random
import subprocess
import tarfile

import pytest

from conftest import eventually
from fuse.mount import read_and_drop_pages
from fuse.test_confirmations import let_confirmations_expire
from fuse.test_dense_reads import worker_metric
from jobs.conftest import fetched
from jobs.test_warming import MISSES, completed


@pytest.fixture
def files(bucket):
    files = {f"t/{part}/{number:02}": f"{part}{number}".encode() for part in "ab" for number in range(40)}
    bucket.put_many(files)
    return files


def free(cluster, files):
    # The job frees only blocks that the worker has reported.
    eventually(lambda: cluster.cli("fs", "ls", "-R", "/data/t").count("100%") == len(files), 60)
    cluster.cli("job", "free", "/data/t")
    eventually(lambda: worker_metric(cluster, "blocks") == 0, 60)
    eventually(lambda: "100%" not in cluster.cli("fs", "ls", "-R", "/data/t"), 60)
    let_confirmations_expire()


def test_tar_fetches_many_files_at_once_and_each_only_once(files, mount, proxy, tmp_path):
    archive = tmp_path / "t.tar"
    with proxy.hold("GetObject", where=lambda request: request.key.startswith("t/b/")) as held:
        tar = subprocess.Popen(["tar", "-cf", archive, "-C", mount.path, "t"])
        # The window of ten files carries over from the first directory.
        assert sorted(request.key for request in held.wait(11)) == list(files)[40:51]
    assert tar.wait(60) == 0
    with tarfile.open(archive) as packed:
        assert {entry.name: packed.extractfile(entry).read() for entry in packed if entry.isfile()} == files
    assert fetched(proxy) == list(files)


@pytest.mark.parametrize("options", ["", "direct_io"])
def test_freed_files_are_prefetched_again(files, cluster, start_mount, proxy, options):
    mount = start_mount(cluster, options=options)
    mount.sh("tar -cf - t | wc -c")
    free(cluster, files)
    proxy.clear()
    for path in sorted((mount / "t/a").iterdir())[:4]:
        path.read_bytes()
    eventually(lambda: "t/a/04" in fetched(proxy), what="the fetch of a file that nobody has opened")
    mount.sh("tar -cf - t | wc -c")
    assert fetched(proxy) == list(files)


def test_a_later_epoch_reads_evicted_files_that_were_overwritten_outside(files, cluster, mount, bucket):
    for key in files:
        read_and_drop_pages(mount / key)
    free(cluster, files)
    replaced = {key: b"a longer version" for key in list(files)[::4]}
    bucket.put_many(replaced)
    assert {key: (mount / key).read_bytes() for key in reversed(files)} == files | replaced


def test_files_that_are_read_out_of_order_prefetch_nothing(files, mount, proxy):
    assert len(list((mount / "t/a").iterdir())) == 40
    keys = [f"t/a/{number:02}" for number in [7, 30, 2, 19, 38, 11, 25, 3]]
    for key in keys:
        assert (mount / key).read_bytes() == files[key]
    assert fetched(proxy) == sorted(keys)


def test_files_that_the_cache_would_not_admit_are_not_prefetched(files, start_cluster, start_mount, proxy):
    mount = start_mount(start_cluster({"goosefs.worker.read.cache.second.use": "true"}))
    for path in sorted((mount / "t/a").iterdir())[:20]:
        path.read_bytes()
    assert fetched(proxy) == list(files)[:20]


def test_a_hint_is_not_a_second_use(files, start_cluster, start_mount, proxy):
    cluster = start_cluster({"goosefs.worker.read.cache.second.use": "true"})
    first = start_mount(cluster)
    for key in list(files)[:40]:
        (first / key).read_bytes()
    proxy.clear()
    for path in sorted((start_mount(cluster) / "t/a").iterdir())[:20]:
        path.read_bytes()
    assert fetched(proxy) == list(files)[:20]


def test_an_object_that_is_replaced_before_its_prefetch_is_read_whole(files, mount, bucket):
    paths = sorted((mount / "t/a").iterdir())
    files["t/a/30"] = b"a longer version"
    bucket.put("t/a/30", files["t/a/30"])
    assert [path.read_bytes() for path in paths] == list(files.values())[:40]


def test_shuffled_reads_on_two_mounts_start_warming(cluster, start_mount, bucket, proxy):
    # A mount reads the first two files with several requests.
    files = {f"t/{number:03}": bytes(3 << 19 if number < 2 else 100) for number in range(MISSES + 10)}
    bucket.put_many(files)
    mounts = [start_mount(cluster), start_mount(cluster)]
    for number, key in enumerate(random.Random(0).sample(list(files)[:MISSES], MISSES)):
        assert (mounts[number % 2] / key).read_bytes() == files[key]
    assert completed(cluster)["done"]["files"] == 10
    assert set(fetched(proxy)) == set(files)
