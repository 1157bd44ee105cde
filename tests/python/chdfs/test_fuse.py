"""ofs:// namespaces over a FUSE mount point."""

import pytest

from chdfs.conftest import OFS, read_tree, write_tree
from conftest import eventually
from freshness.support import INTERVAL, known, names, start_sync, sync_point
from stores import conformance

pytestmark = pytest.mark.full


def test_an_ofs_store_conforms(chdfs_fuse, files):
    assert conformance.capabilities(OFS, *chdfs_fuse.flags) == {"directories", "rename", "modes", "conditionalRead"}
    assert list(files.iterdir()) == []


def test_a_file_that_is_deleted_while_open_is_not_listed(start_local, chdfs_fuse, files):
    write_tree(files, {"deleted": b"1", ".fuse_hidden.txt": b"2"})
    cluster = start_local()
    with open(chdfs_fuse.path / "deleted"):
        (chdfs_fuse.path / "deleted").unlink()
        assert len(list(files.glob(".fuse_hidden*"))) == 2
        cluster.cli("ns", "create", "data", OFS, *chdfs_fuse.flags)
        assert names(cluster, "/data") == [".fuse_hidden.txt"]


@pytest.mark.parametrize("fault", ["crash", "close"])
def test_a_lost_mount_is_an_error_and_never_an_empty_directory(start_local, chdfs_fuse, files, fault):
    write_tree(files, {"d/f": b"1"})
    cluster = start_local({INTERVAL: "200ms"})
    cluster.cli("ns", "create", "data", OFS, *chdfs_fuse.flags)
    start_sync(cluster, "/data")

    getattr(chdfs_fuse, fault)()
    eventually(lambda: "chdfs-fuse is not mounted" in (sync_point(cluster)["lastError"] or ""))
    refresh = "-Dgoosefs.user.file.metadata.sync.interval=0"
    for command in [("ls", refresh, "/data"), ("cat", "/data/d/f"), ("copyFromLocal", __file__, "/data/new")]:
        assert "chdfs-fuse is not mounted" in cluster.run("fs", *command).stderr, command
    assert known(cluster) == {"d": None, "d/f": 1}

    chdfs_fuse.close()
    assert list(chdfs_fuse.path.iterdir()) == []
    chdfs_fuse.mount()
    cluster.cli("fs", "cp", "/data/d/f", "/data/copy")
    assert read_tree(files) == {"d/f": b"1", "copy": b"1"}


def test_a_plain_directory_is_refused(start_local, files):
    refused = start_local().run("ns", "create", "data", OFS, f"--attribute=goosefs.underfs.ofs.fuse.dir={files}")
    assert "it is not the mount point of a FUSE file system" in refused.stderr
