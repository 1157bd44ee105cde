"""Symbolic links that a mount has made."""

import errno

import pytest
from goosefs_io import GooseFileSystem

from fuse.mount import Mount, why_unavailable

pytestmark = pytest.mark.shared_cluster
LINKS = {
    "latest": "versions/1",
    "versions/1/model": "../../blob",
    "indirect": "latest/../1/./model",
    "dangling": "missing",
    "loop": "loop",
    "absolute": "/data/blob",
    "above": "../../data/blob",
}


@pytest.fixture
def fs(cluster):
    if reason := why_unavailable():
        pytest.skip(reason)
    fs = GooseFileSystem(cluster.address)
    fs.pipe({"/data/blob": b"weights", "/data/versions/1/config": b"{}"})
    with Mount(cluster) as mount:
        for name, target in LINKS.items():
            (mount / name).symlink_to(target)
    return fs


def test_reads_and_listings_follow_relative_links(fs):
    paths = ["/data/versions/1/model", "/data/blob", "/data/latest/model", "/data/indirect"]
    assert fs.read_many(paths) == [fs.cat(path) for path in paths] == [b"weights"] * 4
    assert fs.cat_ranges(paths, -3, None) == [b"hts"] * 4
    assert fs.sizes(paths) == [7] * 4
    assert fs.isdir("/data/latest")
    assert fs.cat("/data/latest/*") == {"/data/latest/config": b"{}", "/data/latest/model": b"weights"}
    assert fs.ls("/data/latest", detail=True) == [fs.info("/data/latest/config"), fs.info("/data/latest/model")]
    assert fs.glob("/data/**/model") == ["/data/versions/1/model"]
    fs.copy("/data/latest", "/data/copy", recursive=True)
    assert fs.cat("/data/copy/model") == b"weights"

    for name, number in [
        ("dangling", errno.ENOENT),
        ("latest/missing", errno.ENOENT),
        ("latest", errno.EISDIR),
        ("blob/below", errno.ENOTDIR),
        ("loop", errno.ELOOP),
        ("absolute", errno.EXDEV),
        ("above", errno.EXDEV),
    ]:
        for read in [fs.open, lambda path: fs.read_many([path])]:
            with pytest.raises(OSError) as caught:
                read(f"/data/{name}")
            assert caught.value.errno == number, name


def test_changes_never_reach_the_target_of_a_link(fs, bucket):
    for mode in ["wb", "ab"]:
        with pytest.raises(OSError, match="symbolic link"), fs.open("/data/indirect", mode) as file:
            file.write(b"new")
    for source in ["/data/latest", "/data/versions", "/data/indirect", "/data/dangling", "/data/absolute"]:
        with pytest.raises(OSError, match="symbolic link"):
            fs.mv(source, "/elsewhere")
    with pytest.raises(NotADirectoryError):
        fs.rmdir("/data/latest")
    fs.mv("/data/latest", "/data/previous")
    fs.rm("/data/previous", recursive=True)
    assert not fs.exists("/data/previous")
    assert [bucket.get("blob"), bucket.get("versions/1/config")] == [b"weights", b"{}"]
