"""An `open` confirms a version whose reads may need the store, and no other."""

import concurrent.futures
import errno
import os
import time

import pytest

from conftest import eventually
from fuse.conftest import LONG_TIMEOUTS, MIB, NO_TIMEOUTS, content, fails

pytestmark = pytest.mark.shared_cluster

OLD, NEW = content(12 * MIB), content(11 * MIB, 1)


@pytest.fixture
def cluster(start_cluster):
    """No recheck is due during a test, so every request comes from an `open` or a `read`."""
    return start_cluster(flags=["--freshness", "1h"])


def list_objects(mount, bucket, proxy, objects):
    bucket.put_many(objects)
    assert sorted(os.listdir(mount.path)) == sorted(objects)
    proxy.clear()


def operations(proxy):
    """Returns the store's requests since the last call."""
    sent = [request.operation for request in proxy.requests()]
    proxy.clear()
    return sent


def let_confirmations_expire():
    expiry = time.monotonic() + 1
    eventually(lambda: time.monotonic() > expiry)


def wait_for_share(cluster, share, count=1):
    eventually(lambda: cluster.cli("fs", "ls", "/data").count(f" {share}") == count, 60)


def head(path):
    with open(path, "rb", buffering=0) as file:
        return file.read(10)


@pytest.mark.parametrize("options", ["", f"nocto,{LONG_TIMEOUTS}"])
def test_a_partly_cached_file_is_read_whole_after_an_overwrite(cluster, start_mount, bucket, proxy, options):
    mount = start_mount(cluster, options=options)
    list_objects(mount, bucket, proxy, {"f": OLD})
    assert head(mount / "f") == OLD[:10]
    assert operations(proxy).count("HeadObject") == 1
    bucket.put("f", NEW)
    let_confirmations_expire()
    proxy.clear()
    assert (mount / "f").read_bytes() == NEW
    assert {request.status for request in proxy.requests("GetObject")} <= {200, 206}
    assert operations(proxy).count("HeadObject") == 1


def test_a_lookup_during_the_confirmation_does_not_hide_an_overwrite(cluster, start_mount, bucket, proxy):
    mount = start_mount(cluster, options=NO_TIMEOUTS)
    list_objects(mount, bucket, proxy, {"f": OLD})
    bucket.put("f", NEW)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        with proxy.hold("HeadObject") as held:
            reading = pool.submit((mount / "f").read_bytes)
            held.wait()
            assert (mount / "f").stat().st_size == len(OLD)
        assert reading.result() == NEW


def test_opens_share_one_confirmation_a_second(mount, bucket, proxy):
    list_objects(mount, bucket, proxy, {"f": OLD})
    for _ in range(2):
        began = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda _: os.close(os.open(mount / "f", os.O_RDONLY)), range(100)))
        sent = operations(proxy)
        assert set(sent) == {"HeadObject"} and len(sent) <= 1 + (time.monotonic() - began)
        let_confirmations_expire()


def test_small_files_are_confirmed_by_their_only_fetch_in_each_cold_epoch(cluster, mount, bucket, proxy):
    files = {f"{number:02}": content(1 + number * 50_000, number) for number in range(20)}
    list_objects(mount, bucket, proxy, files)
    for _ in range(2):
        assert {name: (mount / name).read_bytes() for name in files} == files
        assert operations(proxy) == ["GetObject"] * len(files)
        wait_for_share(cluster, "100%", len(files))
        cluster.cli("fs", "free", "/data")
        wait_for_share(cluster, "0%", len(files))
        let_confirmations_expire()
        proxy.clear()


@pytest.mark.parametrize("options", ["", f"nocto,{LONG_TIMEOUTS}"])
def test_a_fully_cached_file_is_opened_without_the_store(cluster, start_mount, bucket, proxy, options):
    mount, files = start_mount(cluster, options=options), {"large": content(2 * MIB), "small": b"small"}
    list_objects(mount, bucket, proxy, files)
    assert {name: (mount / name).read_bytes() for name in files} == files
    wait_for_share(cluster, "100%", len(files))
    bucket.put_many(dict.fromkeys(files, b"new"))
    let_confirmations_expire()
    proxy.clear()
    assert {name: (mount / name).read_bytes() for name in files} == files
    assert operations(proxy) == []


def test_cached_ranges_stay_readable_while_the_store_does_not_respond(mount, bucket, proxy):
    list_objects(mount, bucket, proxy, {"f": OLD})
    assert head(mount / "f") == OLD[:10]
    let_confirmations_expire()
    with proxy.hold("HeadObject") as held:
        assert head(mount / "f") == OLD[:10]
        assert len(held.wait()) == 1


def test_an_eviction_after_the_open_fails_the_read_and_mixes_nothing(cluster, start_mount, bucket, proxy):
    # A short-circuit read would keep its block from being evicted.
    mount = start_mount(cluster, options="goosefs.user.short.circuit.enabled=false")
    list_objects(mount, bucket, proxy, {"f": OLD})
    cluster.cli("fs", "load", "/data/f")
    wait_for_share(cluster, "100%")
    bucket.put("f", NEW)
    proxy.clear()
    with open(mount / "f", "rb", buffering=0) as file:
        assert file.read(10) == OLD[:10]
        assert operations(proxy) == []
        cluster.cli("fs", "free", "/data/f")
        wait_for_share(cluster, "0%")
        with fails(errno.ESTALE):
            os.pread(file.fileno(), 10, 10 * MIB)
        assert {request.status for request in proxy.requests("GetObject")} == {412}
        assert (mount / "f").read_bytes() == NEW
        assert os.pread(file.fileno(), 10, 0) == OLD[:10]
