"""Fixtures: `mount` shows `bucket`, and `scratch` an empty directory of a shared cluster with a local store.

Do not start a process while this one has unsaved writes to `mount`: the child closes the descriptor, and the upload
needs `proxy`, which cannot run until the child has started.
"""

import contextlib
import os
import random
import uuid

import pytest

from fuse.mount import Mount, why_unavailable
from stores.cluster import Cluster
from stores.conftest import *  # noqa: F403

MIB = 1 << 20
NOBODY = {"user": 65534, "group": 65534, "extra_groups": []}
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


def content(size, seed=0):
    return random.Random(seed).randbytes(size)


@contextlib.contextmanager
def fails(*errnos):
    with pytest.raises(OSError) as raised:
        yield
    assert raised.value.errno in errnos, raised.value


@pytest.fixture(scope="package", autouse=True)
def fuse_device():
    if reason := why_unavailable():
        pytest.skip(reason)


@pytest.fixture
def start_mount():
    def check_log(mount):
        print(mount.log()[-4000:])
        assert "panicked" not in mount.log()

    def start(cluster, root="/data", options=""):
        mount = stack.enter_context(Mount(cluster, root, options))
        stack.callback(check_log, mount)
        return mount

    with contextlib.ExitStack() as stack:
        yield start


@pytest.fixture
def mount(cluster, start_mount):
    return start_mount(cluster)


@pytest.fixture(scope="package")
def shared(tmp_path_factory):
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("fuse"))) as cluster:
        yield cluster.start()


@pytest.fixture
def start_scratch(shared, start_mount):
    """Mounts the same new directory at each call."""
    root = f"/{uuid.uuid4().hex[:8]}"
    shared.cli("fs", "mkdir", root)
    return lambda options="": start_mount(shared, root, options)


@pytest.fixture
def scratch(start_scratch):
    return start_scratch()
