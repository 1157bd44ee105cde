"""Repeats the other modules' tests of `open` through bind mounts of the files, and of their directory."""

import importlib
import re

import pytest

from fuse import binds
from fuse.conftest import needs_root
from fuse.test_acls import acl_programs, root, start_as  # noqa: F401
from fuse.test_logs import start_pair  # noqa: F401
from fuse.test_reads import mount_tree  # noqa: F401
from fuse.test_replaced_paths import reader, writer  # noqa: F401
from fuse.test_users import start_user  # noqa: F401

pytestmark = [pytest.mark.full, needs_root]

# The modules that test access to files. All of their light tests are repeated, except those whose name has the pattern
# of another subject and lacks "open".
OTHER_SUBJECTS = {
    "acls": "programs_copy|without_accounts|master_requests|release_0_3|umask",
    "faults": "stalled|signal|worker|stream|refuses",
    "followers": "commit|refuses",
    "locks": "clusive|ranges|fcntl|descriptor|killed|local_lock|failover|expire|session|signal|unlock",
    "logs": "committed|child|sends|tags",
    "merges": "spool|munmap",
    "reads": "listing|leased",
    "replaced_paths": None,
    "restarts": "listings|stream|in_flight|in_its_commit|locks|binary",
    "users": None,
    "writes": "spool|stream|upload|fallocate|headers|limit|attributes|refusals",
}
# These tests expect what only a lookup can give. test_binds.py has the results for a bound file.
NEEDS_LOOKUP = {
    # A bound file stays with its inode when its path changes.
    "test_an_open_follows_a_replaced_link",
    "test_a_rotated_file_does_not_open_by_its_old_name",
    "test_a_rotated_file_that_is_open_loses_its_old_name",
    "test_a_lock_follows_a_rewrite_and_a_rename",
    # The kernel does not check the directories above a bound file.
    "test_a_cluster_group_can_be_excluded_from_cached_data",
    # All descriptors of a bound file have one version.
    "test_descriptors_and_mappings_keep_their_files",
    "test_passthrough_serves_only_verified_single_blocks",
    "test_an_open_file_keeps_its_version",
    "test_an_open_file_keeps_its_own_version_after_a_merge_until_it_is_locked",
    # A bound file cannot move to its replacement while a descriptor has O_TRUNC.
    "test_lock_files_that_come_and_go_can_always_be_created",
    # The test waits for the lookup of the retry.
    "test_the_kernels_retry_of_a_stale_open_survives_a_restart",
}

for module, pattern in OTHER_SUBJECTS.items():
    for name, function in vars(importlib.import_module(f"fuse.test_{module}")).items():
        is_heavy = any(mark.name == "full" for mark in getattr(function, "pytestmark", []))
        concerns_open = "open" in name or not (pattern and re.search(pattern, name))
        if name.startswith("test_") and concerns_open and not is_heavy:
            globals()[name] = function


def pytest_generate_tests(metafunc):
    metafunc.parametrize(
        "bound", ["directory"] if metafunc.function.__name__ in NEEDS_LOOKUP else ["directory", "file"]
    )


@pytest.fixture
def start_mount(start_mount, bound, monkeypatch, request):
    def start(cluster, root="/data", options=""):  # noqa: F811
        if bound == "file":
            mount = start_mount(cluster, root, options)
            binds.open_through_binds(mount.path, mount.binds, monkeypatch.setattr)
            mount.path_to_open = lambda name: binds.bound_file(mount.path, mount.binds, mount / name)
        elif "master_calls" in request.node.name:
            # Any directory but the mount's root costs one more call per entry timeout, bound or not.
            mount = start_mount(cluster, root, options)
            mount.path = mount.bind(".")
        else:
            mount = start_mount(cluster, "/", options)
            mount.path = mount.bind(root.lstrip("/"))
        return mount

    return start


@pytest.fixture
def start_process(start_process, bound):
    def start(mount):
        process = start_process(mount)
        if bound == "file":
            # The process may give up the privilege to mount.
            for path in mount.path.rglob("*"):
                binds.bound_file(mount.path, mount.binds, path)
            process.load(binds.__file__)
            process.open_through_binds(mount.path, mount.binds)
        return process

    return start
