"""Close-to-open consistency when another host replaces a part of the path. No name expires by itself in these tests."""

import os

import pytest

from conftest import eventually
from fuse.conftest import LONG_TIMEOUTS, master_calls


@pytest.fixture
def writer(scratch):
    for version in ["old", "new"]:
        (scratch / version).mkdir()
        (scratch / version / "weights").write_text(version)
    return scratch


@pytest.fixture
def reader(start_scratch):
    return start_scratch(LONG_TIMEOUTS)


@pytest.mark.parametrize(("target", "path"), [("{}", "latest/weights"), ("{}/weights", "latest")])
@pytest.mark.needs_lookup("a bound file stays with its inode when its path changes")
def test_an_open_follows_a_replaced_link(writer, reader, target, path):
    # The reader learns the link by creating it, by a lookup, and from a listing.
    (reader / "latest").symlink_to(target.format("old"))
    for version, lists in [("new", False), ("old", True), ("new", False)]:
        (writer / "next").symlink_to(target.format(version))
        (writer / "next").rename(writer / "latest")
        if lists:
            assert "latest" in os.listdir(reader.path)
        assert (reader / path).read_text() == version
    (writer / "latest").unlink()
    assert not (reader / path).exists()


def test_nocto_caches_links(shared, writer, start_scratch):
    reader = start_scratch(f"ro,nocto,{LONG_TIMEOUTS}")
    (writer / "latest").symlink_to("old")
    assert (reader / "latest/weights").read_text() == "old"
    with master_calls(shared) as calls:
        assert (reader / "latest/weights").read_text() == "old"
    assert not calls


@pytest.mark.parametrize("known", ["old", "old/weights"])
@pytest.mark.parametrize("notices", [False, True])
def test_an_open_enters_a_replaced_directory(writer, start_scratch, known, notices):
    reader = start_scratch("attr_timeout=0,entry_timeout=600")
    os.stat(reader / known)
    (writer / "old").rename(writer / "backup")
    (writer / "new").rename(writer / "old")
    if notices:
        os.stat(reader / known)
    assert (reader / "old/weights").read_text() == "new"
    assert (reader / "backup/weights").read_text() == "old"


def test_an_open_follows_a_link_that_has_replaced_a_directory(writer, reader):
    assert (reader / "old").is_dir()
    (writer / "old").rename(writer / "backup")
    (writer / "old").symlink_to("new")
    assert (reader / "old/weights").read_text() == "new"


def rotate(writer):
    (writer / "old/weights").rename(writer / "backup")
    (writer / "new/weights").rename(writer / "old/weights")


@pytest.mark.parametrize("find", [os.stat, lambda path: os.listdir(path.parent)], ids=["lookup", "listing"])
@pytest.mark.needs_lookup("a bound file stays with its inode when its path changes")
def test_a_rotated_file_does_not_open_by_its_old_name(writer, reader, find):
    assert (reader / "old/weights").exists()
    rotate(writer)
    find(reader / "backup")
    assert (reader / "old/weights").read_text() == "new"
    assert (reader / "backup").read_text() == "old"


@pytest.mark.needs_lookup("a bound file stays with its inode when its path changes")
def test_a_rotated_file_that_is_open_loses_its_old_name(writer, reader):
    with open(reader / "old/weights") as file:
        rotate(writer)
        assert (reader / "backup").exists()
        eventually(lambda: (reader / "old/weights").read_text() == "new")
        assert file.read() == "old"
