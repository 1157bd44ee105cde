"""Changes in place from several hosts, and the report of changes that are lost."""

import contextlib
import errno
import json
import os
import subprocess
import sys

import pytest

from conftest import eventually
from fuse.conftest import APPEND, MIB, REWRITE, SMALL_SPOOL, UPDATE, content, fails, needs_root
from fuse.process import CALL_SECONDS, together

pytestmark = pytest.mark.shared_cluster

# Fills a third of an array with one value, and exits without a flush at the end of its input.
RANK = """
import numpy, sys
rank, size = map(int, sys.argv[3:])
array = numpy.memmap(sys.argv[1], mode=sys.argv[2], shape=(3, size))
array[rank] = rank + 1
print("filled", flush=True)
sys.stdin.read()
"""


def mount_status(mount):
    rows = map(json.loads, mount.cli("stat", "--json").splitlines())
    return next(row for row in rows if row["mountPoint"] == str(mount.path))


def patch(host, offset, data):
    fd = host.open("f", UPDATE)
    host.pwrite(fd, data, offset)
    return fd


def run_ranks(mounts, modes, part_bytes):
    """Starts a rank on each mount in turn, and lets them exit together."""
    ranks = []
    with contextlib.ExitStack() as stack:
        for number, (mount, mode) in enumerate(zip(mounts, modes, strict=True)):
            command = [sys.executable, "-c", RANK, mount.path_to_open("f"), mode, str(number), str(part_bytes)]
            ranks.append(stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)))
            assert ranks[-1].stdout.readline() == b"filled\n"
        for rank in ranks:
            rank.stdin.close()
        assert [rank.wait(CALL_SECONDS) for rank in ranks] == [0, 0, 0]
    for mount in mounts:
        mount.wait_until_closed()


@pytest.mark.parametrize("creator", ["bucket", "rank", "CACHE_THROUGH", "MUST_CACHE", "ASYNC_THROUGH"])
def test_ranks_that_fill_one_mapped_file_and_exit_lose_nothing(cluster, bucket, start_mount, creator):
    part_bytes = MIB + 100
    options = "" if creator in ("bucket", "rank") else f"goosefs.user.file.writetype.default={creator}"
    mounts = [start_mount(cluster, options=options) for _ in range(3)]
    if creator == "bucket":
        bucket.put("f", bytes(3 * part_bytes))
    elif creator != "rank":
        mounts[0].sh(f"truncate -s {3 * part_bytes} f")
    run_ranks(mounts, ["w+" if creator == "rank" else "r+", "r+", "r+"], part_bytes)
    expected = b"".join(bytes([n]) * part_bytes for n in (1, 2, 3))
    for mount in mounts:
        assert mount.metric("lost_writes_total") == 0
        assert (mount / "f").read_bytes() == expected
    if creator in ("bucket", "rank", "CACHE_THROUGH"):
        assert bucket.get("f") == expected


def test_ranks_that_each_replace_the_mapped_file_report_their_losses(start_scratch):
    mounts = [start_scratch() for _ in range(3)]
    run_ranks(mounts, ["w+"] * 3, 100)
    assert [mount.metric("lost_writes_total") for mount in mounts] == [1, 1, 0]
    assert (mounts[0] / "f").read_bytes() == bytes(200) + b"\3" * 100


def test_mappings_of_one_page_are_flushed_in_turns_across_a_restart(hosts):
    a, b = hosts
    a.write_file("f", b"....")
    for host in hosts:
        host.map_file("f", is_writable=True)
    # Returning to the first content is a change too.
    for left, right in [(b"aa", b"bb"), (b"cc", b".."), (b"..", b"dd")]:
        a.write_mapping("f", 0, left)
        b.write_mapping("f", 2, right)
        together((a, "sync_mapping", "f"), (b, "sync_mapping", "f"))
        assert [host.read_file("f") for host in hosts] == [left + right] * 2
        b.mount.replace_daemon()
        assert b.read_mapping("f")[2:] == right


def test_the_creator_of_a_file_does_not_overwrite_the_other_half(hosts):
    a, b = hosts
    fd = a.create("f", REWRITE, b"....")
    a.fsync(fd)
    other = b.open("f", UPDATE)
    b.ftruncate(other, 4)
    b.fsync(other)
    b.pwrite(other, b"bb", 2)
    b.close(other)
    a.pwrite(fd, b"aa", 0)
    a.close(fd)
    assert b.read_file("f") == b"aabb"


@pytest.mark.needs_lookup("all descriptors of a bound file have one version")
def test_an_open_file_keeps_its_own_version_after_a_merge_until_it_is_locked(hosts):
    a, b = hosts
    a.write_file("f", b"....")
    reader = a.open("f", os.O_RDONLY | os.O_DIRECT)
    writer = patch(a, 0, b"aa")
    b.close(patch(b, 2, b"bb"))
    a.close(writer)
    eventually(lambda: a.mount.metric("open_handles") == 1)
    assert a.read_all(reader) == b"aa.."
    a.lock(reader, "flock", "shared")
    assert a.read_all(reader) == b"aabb"
    assert a.mount.metric("spool_bytes") == 0


def test_a_process_reads_its_merged_write_while_another_has_changes(hosts, start_process):
    a, b = hosts
    a.write_file("f", b"....")
    neighbour = start_process(a.mount)
    early = patch(a, 0, b"a")
    b.close(patch(b, 1, b"b"))
    a.fsync(early)
    late = patch(neighbour, 2, b"c")
    a.pwrite(early, b"d", 3)
    a.close(early)
    assert a.read_file("f")[3:] == b"d"
    neighbour.close(late)
    assert a.read_file("f") == b.read_file("f") == b"abcd"


def test_mapped_ranges_that_are_locked_may_share_a_page(hosts):
    hosts[0].write_file("f", b"....")
    fds = []
    for n, host in enumerate(hosts):
        host.map_file("f", is_writable=True)
        fds.append(host.open("f", UPDATE))
        host.lock(fds[n], "posix", "exclusive", 2 * n, 2)
        host.write_mapping("f", 2 * n, b"%d%d" % (n, n))
    for host, fd in zip(hosts, fds, strict=True):
        host.unlock(fd, "posix")
    assert hosts[0].read_file("f") == b"0011"


@pytest.mark.parametrize(
    ("flags", "data", "expected"),
    [(UPDATE, b"x", b"x..b"), (UPDATE, b"a", b"a..b"), (REWRITE, b"..x.", b"..xb"), (APPEND, b"x", b"...bx")],
    ids=["same byte", "same value", "rewrite", "append"],
)
def test_other_changes_are_not_merged(hosts, flags, data, expected):
    a, b = hosts
    a.write_file("f", b"....")
    fd = patch(a, 0, b"a")
    b.close(b.create("f", flags, data))
    b.close(patch(b, 3, b"b"))
    with fails(errno.ESTALE):
        a.close(fd)
    assert a.read_file("f") == expected


def test_another_programs_object_of_the_same_length_is_not_merged(mount, bucket, start_process):
    host = start_process(mount)
    host.write_file("f", b"....")
    host.close(patch(host, 1, b"a"))
    fd = patch(host, 0, b"a")
    bucket.put("f", b".a.x")
    with fails(errno.ESTALE):
        host.close(fd)
    assert bucket.get("f") == b".a.x"


@needs_root
def test_the_changes_of_two_users_are_merged(start_scratch, start_process):
    a, b = (start_process(start_scratch("allow_other")) for _ in range(2))
    a.write_file("f", b"....")
    a.chmod("f", 0o622)
    b.become(65534, 65534)
    fd = b.create("f", os.O_WRONLY, b"bb")
    a.close(patch(a, 2, b"aa"))
    b.close(fd)
    assert a.read_file("f") == b"bbaa"


@pytest.mark.not_about_open
def test_a_conflict_at_munmap_is_logged_counted_and_shown(hosts):
    a, b = hosts
    a.write_file("f", b"....")
    assert mount_status(a.mount)["lostWrites"] == 0
    a.map_file("f", is_writable=True)
    a.write_mapping("f", 1, b"a")
    b.close(patch(b, 1, b"b"))
    a.unmap("f")
    a.mount.wait_until_closed()
    assert a.read_file("f") == b".b.."
    assert "changed the byte at offset 1" in a.mount.log()
    assert "uncommitted changes are lost" in a.mount.log()
    a.mount.replace_daemon()
    status = mount_status(a.mount)
    assert status["lostWrites"] == a.mount.metric("lost_writes_total") == 1
    assert status["lastLostWrite"].startswith(f"{status['path']}/f: Stale file handle")
    assert f"lost writes at {a.mount.path}: 1, the last to {status['path']}/f" in a.mount.cli("stat")


@needs_root
@pytest.mark.not_about_open
def test_pages_that_do_not_fit_the_spool_count_once_and_their_path_is_private(start_scratch, start_process):
    mount = start_scratch(f"allow_other,{SMALL_SPOOL}")
    host = start_process(mount)
    host.write_file("f", content(7 * MIB))
    host.map_file("f", is_writable=True)
    for offset in (0, 3 * MIB):
        host.write_mapping("f", offset, b"changed")
    host.unmap("f")
    mount.wait_until_closed()
    assert "/f: No space left" in mount_status(mount)["lastLostWrite"]
    host.become(65534, 65534)
    assert host.getxattr(".", "system.goosefs.lost_writes") == b"1 "
