"""The mount's tests on Debian's User-Mode Linux, which is Linux 6.1 on Debian 12."""

import os
import re
import shlex

import pytest

from kernels.uml import run_pytest

# These need no object store, whose start would take most of the time.
QUICK = "fuse/test_page_cache.py -k 'read_and_stored or show_each_append or changed_mapping'"
# The tests that depend on the kernel's caches and on what its FUSE offers. Each part boots once.
PARTS = {
    "logs": "fuse/test_followers.py fuse/test_logs.py fuse/test_restarts.py -m 'not full'",
    "caches": (
        "fuse/test_page_cache.py fuse/test_mount_points.py fuse/test_replaced_paths.py"
        " fuse/test_random.py::test_open_readers_mappings_and_appends_behave_as_in_a_local_directory"
        " fuse/test_writes.py::test_redirected_output_stores_no_empty_object_first_if_fdinfo_has_no_inode"
    ),
}
# Any other arguments of pytest, with paths relative to tests/python.
if chosen := os.environ.get("GOOSEFS_TEST_IN_GUEST"):
    PARTS = {"chosen": chosen}


def test_appends_are_read_back_on_an_older_kernel(tmp_path):
    output = run_pytest(shlex.split(QUICK), tmp_path, 600)
    assert re.search(r"= \d+ passed(, \d+ deselected)? in ", output), output


@pytest.mark.full
@pytest.mark.parametrize("part", PARTS)
def test_the_mount_on_an_older_kernel(part, tmp_path):
    output = run_pytest(shlex.split(PARTS[part]), tmp_path, 3600)
    print(output)
    assert " PASSED" in output
