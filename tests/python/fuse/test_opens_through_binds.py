"""Repeats the other modules' tests of `open` through bind mounts of the files, and of their directory."""

import importlib

import pytest

from fuse import binds
from fuse.conftest import needs_root
from fuse.test_acls import acl_programs, root, start_as  # noqa: F401
from fuse.test_logs import start_pair  # noqa: F401
from fuse.test_reads import mount_tree  # noqa: F401
from fuse.test_replaced_paths import reader, writer  # noqa: F401
from fuse.test_users import start_user  # noqa: F401

pytestmark = [pytest.mark.full, needs_root]

# The modules that test access to files.
MODULES = "acls faults followers locks logs merges reads replaced_paths restarts users writes".split()

for module in MODULES:
    for name, function in vars(importlib.import_module(f"fuse.test_{module}")).items():
        marks = {mark.name for mark in getattr(function, "pytestmark", [])}
        if name.startswith("test_") and not marks & {"full", "not_about_open"}:
            globals()[name] = function


def pytest_generate_tests(metafunc):
    # test_binds.py has the results for a bound file where they differ.
    needs_lookup = metafunc.definition.get_closest_marker("needs_lookup")
    metafunc.parametrize("bound", ["directory"] if needs_lookup else ["directory", "file"])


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
