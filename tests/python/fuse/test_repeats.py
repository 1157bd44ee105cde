"""Opening a file or listing a directory again costs less than the first time, and still shows every change."""

import collections
import errno
import json
import os
import re
import stat
import subprocess

import pytest

from conftest import eventually
from fuse.conftest import LONG_TIMEOUTS, fails, master_calls
from fuse.test_warm_opens import OLD, lookups, mount_warm, user  # noqa: F401
from stores.s3 import clean_environment

# A mount that has collected 32 opens reports them to the master on a timer. Every test stays below that number.
OPENS = 12
# Three pages.
NAMES = [f"{number:04}" for number in range(1200)]
# A first listing takes several hundred bytes for each entry.
BYTES_PER_ENTRY_MIN = 100
UNCHANGED_BYTES_MAX = 8192


def read(path):
    """Unlike `open`, this sends no `ioctl`."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, 1 << 16)
    finally:
        os.close(descriptor)


def requests_so_far(mount):
    """Waits until the kernel has released all files, and returns the mount's FUSE requests by operation."""
    command = [os.environ["GOOSEFS_BIN"], "top", mount.path, "--json", "--period", "1s"]

    def when_released():
        operations = json.loads(subprocess.check_output(command, env=clean_environment()))["total"]["operations"]
        counts = collections.Counter({name: operation["calls"] for name, operation in operations.items()})
        # This command and concurrent tests send these.
        del counts["statfs"], counts["getxattr"]
        return counts if counts["open"] == counts["release"] > 0 else None

    return eventually(when_released)


def requests_of_opening_again(mount, name):
    before = requests_so_far(mount)
    for _ in range(OPENS):
        assert read(mount / name) == OLD
    return requests_so_far(mount) - before


@pytest.mark.parametrize("options", ["", "default_permissions"])
def test_a_file_that_is_opened_again_costs_three_requests_and_one_call(shared, start_scratch, options):
    writer = start_scratch()
    for name in ["other", "f"]:
        (writer / name).write_bytes(OLD)
    mount = start_scratch(f"{LONG_TIMEOUTS},{options}")
    # After the first file, the mount takes this thread's lookups for the start of an `open`.
    for name in ["other", "f", "f", "f"]:
        assert read(mount / name) == OLD
    assert requests_of_opening_again(mount, "f") == {"open": OPENS, "flush": OPENS, "release": OPENS}
    with master_calls(shared) as calls:
        for _ in range(OPENS):
            assert read(mount / "f") == OLD
    assert calls.total() == OPENS, calls


def test_on_a_mount_of_a_store_it_costs_two_requests_and_no_call(user, bucket, mount_warm):  # noqa: F811
    bucket.put("d/second", OLD)
    mount = mount_warm()

    def needs_no_call():
        before = lookups(user, mount)
        for _ in range(3):
            assert read(mount / "d/second") == OLD
        return lookups(user, mount) == before

    eventually(needs_no_call, what="the worker's report of the file")
    assert requests_of_opening_again(mount, "d/second") == {"open": OPENS, "release": OPENS}


def test_files_that_are_opened_once_cost_one_call_each(shared, start_scratch):
    writer = start_scratch()
    for name in NAMES[: 1 + OPENS]:
        (writer / name).touch()
    mount = start_scratch(LONG_TIMEOUTS)
    # The mount learns that this thread opens what it looks up.
    read(mount / NAMES[OPENS])
    with master_calls(shared) as calls:
        for name in NAMES[:OPENS]:
            assert read(mount / name) == b""
    assert calls.total() == OPENS, calls


def test_each_open_of_a_cached_name_sees_the_latest_change(start_scratch):
    writer = start_scratch()
    reader = start_scratch(LONG_TIMEOUTS)

    def check(content):
        for _ in range(3):
            assert read(reader / "f") == content

    # After another file, the mount takes this thread's lookups for the start of an `open`.
    (writer / "other").touch()
    read(reader / "other")
    (writer / "f").write_bytes(b"first")
    check(b"first")
    (writer / "f").write_bytes(b"rewritten")
    check(b"rewritten")
    with open(writer / "f", "ab") as file:
        file.write(b" and appended")
    check(b"rewritten and appended")
    (writer / "new").write_bytes(b"renamed")
    (writer / "new").replace(writer / "f")
    check(b"renamed")
    (writer / "f").unlink()
    with fails(errno.ENOENT):
        read(reader / "f")


@pytest.fixture
def start_listed(start_local, tmp_path):
    """Starts clusters in which /data/d has a small file for each of the names."""

    def start(**options):
        cluster = start_local(**options)
        (tmp_path / "store/d").mkdir(parents=True)
        for name in NAMES:
            (tmp_path / "store/d" / name).write_bytes(b"x")
        cluster.cli("ns", "create", "data", tmp_path / "store", "--freshness", "1h")
        return cluster

    return start


def received_bytes(mount):
    """Returns the bytes that the daemon has received on its open TCP connections."""
    sockets = subprocess.check_output(["ss", "--no-header", "--oneline", "--tcp", "--info", "--processes"], text=True)
    return sum(map(int, re.findall(rf"pid={mount.pid},.* bytes_received:(\d+)", sockets)))


def list_counting(mount):
    """Returns the attributes that a listing of `d` gives to each name, and the bytes that it took."""
    before = received_bytes(mount)
    entries = {entry.name: entry.stat(follow_symlinks=False) for entry in os.scandir(mount / "d")}
    return entries, received_bytes(mount) - before


def check_changes_are_listed(writer, reader):
    (writer / "d/0100").write_bytes(b"longer")
    (writer / "d/0600").chmod(0o600)
    (writer / "d/1100").unlink()
    (writer / "d/link").symlink_to("0100")
    for _ in range(2):
        entries, _ = list_counting(reader)
        assert list(entries) == [*(name for name in NAMES if name != "1100"), "link"]
        assert entries["0100"].st_size == len(b"longer")
        assert stat.S_IMODE(entries["0600"].st_mode) == 0o600


def test_only_the_changed_pages_of_a_listing_are_sent_again(start_listed, start_mount):
    cluster = start_listed()
    writer = start_mount(cluster)
    reader = start_mount(cluster, options=LONG_TIMEOUTS)
    first, first_bytes = list_counting(reader)
    assert list(first) == NAMES and first_bytes > len(NAMES) * BYTES_PER_ENTRY_MIN

    with master_calls(cluster) as calls:
        again, unchanged_bytes = list_counting(reader)
    assert again == first and unchanged_bytes < UNCHANGED_BYTES_MAX
    assert calls["ListEntries"] == 3

    os.utime(writer / "d/1199", (5, 5))
    touched, one_page_bytes = list_counting(reader)
    assert touched["1199"].st_mtime == 5 and one_page_bytes < first_bytes / 3

    check_changes_are_listed(writer, reader)
    assert list_counting(reader)[1] < UNCHANGED_BYTES_MAX


def test_a_known_page_shows_outside_changes_after_a_recheck_and_survives_a_restart(start_listed, start_mount, tmp_path):
    cluster = start_listed()
    mount = start_mount(cluster, options=LONG_TIMEOUTS)
    list_counting(mount)
    (tmp_path / "store/d/0007").write_bytes(b"outside")
    cluster.cli("fs", "loadMetadata", "-R", "-F", "/data/d")
    entries, _ = list_counting(mount)
    assert entries["0007"].st_size == len(b"outside")
    cluster.restart()
    assert list_counting(mount)[0] == entries


@pytest.mark.parametrize("old", ["master", "mount"])
def test_listings_work_with_the_previous_release(start_listed, start_mount, old_binary, old):
    current = os.environ["GOOSEFS_BIN"]
    cluster = start_listed(binary=old_binary if old == "master" else current)
    cluster.binary = old_binary if old == "mount" else current
    reader = start_mount(cluster, options=LONG_TIMEOUTS)
    for _ in range(2):
        assert list(list_counting(reader)[0]) == NAMES
    check_changes_are_listed(start_mount(cluster), reader)
