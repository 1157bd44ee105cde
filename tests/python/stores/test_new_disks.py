"""A directory that holds only `lost+found`, like the root of a new ext4 disk, counts as empty."""

import pytest
from goosefs import WriteType

from stores.cluster import Cluster

DISKS = ["journal", "metastore", "cache"]


@pytest.mark.parametrize("metastore", ["ROCKS", "HEAP"])
@pytest.mark.parametrize("commands", [[], [["formatMaster", "-s"], ["formatWorker"]]], ids=["local", "format"])
def test_lost_and_found_is_ignored_and_kept(tmp_path, metastore, commands):
    cluster = Cluster(tmp_path, {"goosefs.master.metastore": metastore})
    flags = [f"-Dgoosefs.work.dir={tmp_path}", f"-Dgoosefs.master.metastore={metastore}"]
    for disk in DISKS:
        (tmp_path / disk / "lost+found").mkdir(parents=True)
    try:
        for command in commands:
            assert cluster.cli(*command, *flags).startswith("Formatted")
        cluster.start().client().write_file("/f", b"kept", write_type=WriteType.MustCache)
        cluster.restart()
        assert cluster.cli("fs", "cat", "/f") == "kept"
        cluster.stop()
        cluster.cli("format", "--force", *flags)
        assert cluster.start().cli("fs", "ls", "/") == ""
    finally:
        cluster.close()
    assert all((tmp_path / disk / "lost+found").is_dir() for disk in DISKS)
