"""Other file systems that are mounted on names in a mount, as containers hide a file behind a private one."""

import subprocess

import pytest

from conftest import eventually
from fuse.conftest import needs_root
from fuse.test_reads import mount_tree  # noqa: F401

pytestmark = [pytest.mark.full, needs_root]

# Hides a file below a bound directory in a mount namespace of its own, and appends a line of input to that name.
CONTAINER = """
mount --bind "$0/project" "$1/volume"
mount --bind "$1/private token" "$1/volume/the token"
echo ready
read -r line
echo "$line" >>"$1/volume/the token"
"""


def test_a_long_listing_does_not_unmount_what_hides_a_file(mount_tree, tmp_path):  # noqa: F811
    # With such paths, a few thousand nodes fill the table.
    deep = "/".join(["d" * 250] * 14)
    hidden = ["settings", "project/the token"]
    mount = mount_tree([*hidden, *(f"{deep}/{n}" for n in range(5000))], "goosefs.fuse.memory.budget=128MB")
    (tmp_path / "volume").mkdir()
    for name in ["private settings", "private token"]:
        (tmp_path / name).touch()
    subprocess.run(["mount", "--bind", tmp_path / "private settings", mount / "settings"], check=True)
    command = ["unshare", "--mount", "sh", "-ec", CONTAINER, mount.path, tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as container:
        assert container.stdout.readline() == b"ready\n"
        assert mount.sh(f"ls -l {deep} | wc -l") == "5001\n"
        eventually(lambda: mount.metric("inode_bytes") < 5000 * 2 * len(deep), what="an eviction")
        container.communicate(b"secret\n")
    mount.sh("echo secret >>settings")
    assert [(tmp_path / "store" / name).read_text() for name in hidden] == hidden
    assert [(tmp_path / name).read_text() for name in ["private settings", "private token"]] == ["secret\n"] * 2
