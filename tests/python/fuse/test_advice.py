"""The doctor's advice for `goosefs mount` of a store ends the symptom that it names."""

import itertools
import json
import re
import shutil
import subprocess

import pytest

from conftest import eventually
from fuse.conftest import MIB, content
from fuse.test_real_hosts import paste, user  # noqa: F401
from monitoring.saturation import assert_no_advice_for_a_while, repeating

pytestmark = pytest.mark.full

# The advised command must quote this name.
MOUNT_POINT = "my lake"
# Files of this size are packed, so the worker reads them from its disk.
SMALL_BYTES = 60_000
READERS = 16


def upload(bucket, count, size):
    files = {f"set/{number}": content(size, number) for number in range(count)}
    bucket.put_many(files)
    return files


def mount_bucket(account, bucket, *flags):
    """Mounts without the page cache, so that every read reaches the mount's cache."""
    return account.mount(f"s3://{bucket.name}", "-o", "direct_io", "--freshness", "1d", *flags, at=MOUNT_POINT)


def read_all(mount, files):
    for name, data in files.items():
        assert (mount / name).read_bytes() == data


def reading(mount, files):
    items = itertools.cycle(list(files.items()))
    return repeating(lambda: read_all(mount, dict([next(items)])), READERS)


def advice(account):
    return json.loads(account.cli("doctor", "--json", MOUNT_POINT))["speed"]


def hit_bytes(account):
    return json.loads(account.cli("top", "--cluster", "--json", "--period", "5min", MOUNT_POINT))["total"]["cacheBytes"]


@pytest.fixture
def slow_disk(user, tmp_path):  # noqa: F811
    """A directory from which 2 MiB per second can be read."""
    if not shutil.which("bindfs"):
        pytest.skip("bindfs is not installed")
    backing = tmp_path / "backing"
    disk = tmp_path / "slow"
    backing.mkdir()
    disk.mkdir()
    # A bindfs that is built for FUSE 3 has a flag of its own.
    usage = subprocess.run(["bindfs", "--help"], capture_output=True, text=True).stdout
    direct_io = "--direct-io" if "--direct-io" in usage else "-odirect_io"
    subprocess.run(["bindfs", "--read-rate=2M", direct_io, backing, disk], check=True)
    yield disk
    user.close()
    subprocess.run(["fusermount3", "-uz", disk], check=True)


def test_a_slow_cache_disk(user, bucket, slow_disk):  # noqa: F811
    files = upload(bucket, 64, SMALL_BYTES)
    mount = mount_bucket(user, bucket, "--cache-dir", slow_disk)
    read_all(mount, files)
    with reading(mount, files):
        [found] = eventually(lambda: advice(user), 90, "advice")
    assert found["cause"] == "saturated-worker" and "its cache disks" in found["evidence"], found
    assert "--cache-dir on a faster disk" in found["remedy"]

    paste(user, found["command"])
    assert mount.has_ended()
    mount = mount_bucket(user, bucket, "--cache-dir", "fast")
    read_all(mount, files)
    with reading(mount, files):
        assert_no_advice_for_a_while(lambda: advice(user))
    # The worker has served the 1 MiB per window without which it is never called saturated.
    assert hit_bytes(user) > 10 * MIB


def test_a_cache_that_is_too_small(user, bucket, proxy):  # noqa: F811
    files = upload(bucket, 30, MIB)

    def count_fetches():
        proxy.clear()
        read_all(mount, files)
        return len(proxy.requests("GetObject", "set/*"))

    mount = mount_bucket(user, bucket, "--cache-size", "24MB")
    for _ in range(4):
        assert count_fetches() > 0
    [found] = eventually(lambda: advice(user), 60, "advice")
    assert found["cause"] == "cache-too-small" and "larger --cache-size" in found["remedy"], found
    [size] = re.findall(r"With (\S+) instead of 24\.00MB", found["evidence"])

    paste(user, found["command"])
    assert mount.has_ended()
    mount = mount_bucket(user, bucket, "--cache-size", size)
    read_all(mount, files)
    for _ in range(3):
        assert count_fetches() == 0
    eventually(lambda: hit_bytes(user) >= 3 * 30 * MIB, what="the leader to know of the reads")
    assert advice(user) == []
