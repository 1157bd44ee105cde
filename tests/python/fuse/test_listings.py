"""Listings of a directory that changes meanwhile."""

import ctypes
import errno
import itertools
import os

import pytest

from fuse.conftest import fails

pytestmark = pytest.mark.shared_cluster

# More than the two pages that the daemon holds.
PAGES_OF_NAMES = [f"{number:04}" for number in range(1100)]


def visit(directory, action, limit):
    """Calls `action` for each name as it is listed, and returns the names. Gives up after `limit` of them."""
    names = []
    with os.scandir(directory) as entries:
        for entry in itertools.islice(entries, limit):
            action(entry.name)
            names.append(entry.name)
    return names


def read_names(descriptor, size):
    """Returns the names of one `getdents` call with a buffer of `size` bytes."""
    buffer = ctypes.create_string_buffer(size)
    length = ctypes.CDLL(None, use_errno=True).getdents64(descriptor, buffer, size)
    if length < 0:
        raise OSError(ctypes.get_errno(), "getdents64")
    names, records = [], buffer.raw[:length]
    while records:
        names.append(records[19:].split(b"\0")[0].decode())
        records = records[int.from_bytes(records[16:18], "little") :]
    return names


@pytest.fixture
def large(start_local, start_mount, tmp_path):
    """A mount of a local store with `PAGES_OF_NAMES`, none of which is loaded."""
    (tmp_path / "store").mkdir()
    for name in PAGES_OF_NAMES:
        (tmp_path / "store" / name).touch()
    cluster = start_local()
    cluster.cli("ns", "create", "data", tmp_path / "store")
    return start_mount(cluster)


def test_a_loop_that_renames_each_file_meets_it_once(bucket, mount):
    names = ["a.jpg", "b.jpg", "c.jpg"]
    bucket.put_many(dict.fromkeys(names, b"image"))
    assert visit(mount.path, lambda name: (mount / name).rename(mount / f"train_{name}"), 9) == names
    assert bucket.keys() == [f"train_{name}" for name in names]


def test_the_last_page_gains_no_name_of_another_host_until_it_is_rewound(cluster, bucket, mount, start_mount):
    bucket.put_many(dict.fromkeys("abcd", b""))
    other = start_mount(cluster)
    directory = os.open(mount.path, os.O_RDONLY)
    assert read_names(directory, 72) == [".", "..", "a"]
    other.sh("touch bb z")
    (mount / "c").unlink()
    assert [read_names(directory, 4096) for _ in range(2)] == [["b", "d"], []]
    os.lseek(directory, 0, os.SEEK_SET)
    assert read_names(directory, 4096) == [".", "..", "a", "b", "bb", "d", "z"]
    os.close(directory)


def test_a_listing_of_several_pages_has_exactly_the_names_that_it_began_with(large):
    def replace(name):
        (large / "temporary").write_bytes(b"new")
        (large / "temporary").rename(large / name)

    def link(name):
        with open(large / "temporary", "wb"):
            os.link(large / "temporary", large / name)
        (large / "temporary").unlink()

    def change(name):
        if name != "0000":
            return
        for ahead in ["0400", "0700", "1090"]:
            (large / f"{ahead}-file").touch()
            (large / f"{ahead}-directory").mkdir()
            (large / f"{ahead}-symlink").symlink_to("elsewhere")
            link(f"{ahead}-link")
            replace(f"{ahead}-renamed")
            # These names get other files, but exist throughout.
            replace(ahead)
            replace(f"{ahead}-file")

    assert visit(large.path, change, 2000) == PAGES_OF_NAMES
    assert len(os.listdir(large.path)) == len(PAGES_OF_NAMES) + 15


@pytest.mark.full
def test_a_loop_that_renames_several_pages_of_objects_meets_each_once(bucket, mount):
    bucket.put_many(dict.fromkeys(PAGES_OF_NAMES, b"x"))

    def rename(name):
        (mount / name).rename(mount / f"train_{name}")
        mount.note_progress()

    assert visit(mount.path, rename, len(PAGES_OF_NAMES) + 10) == PAGES_OF_NAMES
    assert bucket.keys() == [f"train_{name}" for name in PAGES_OF_NAMES]


def test_a_listing_that_continues_in_a_new_descriptor_fails_instead_of_skipping_names(bucket, mount):
    bucket.put_many(dict.fromkeys("abcdef", b""))
    first = os.open(mount.path, os.O_RDONLY)
    assert read_names(first, 96) == [".", "..", "a", "b"]
    mount.sh("rm a b")
    second = os.open(mount.path, os.O_RDONLY)
    os.lseek(second, os.lseek(first, 0, os.SEEK_CUR), os.SEEK_SET)
    with fails(errno.EINVAL):
        read_names(second, 4096)
    assert "NFS" in mount.log()
    assert read_names(first, 4096) == list("cdef")
    os.close(first)
    os.close(second)
