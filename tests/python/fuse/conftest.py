"""Fixtures: `mount` shows `bucket`, and `scratch` an empty directory of a shared cluster with a local store.

Do not start a process while this one has unsaved writes to `mount`: the child closes the descriptor, and the upload
needs `proxy`, which cannot run until the child has started. A fault in a mapped file starves `proxy` too, because it
holds the interpreter's lock. The processes of `start_process` have neither problem.
"""

import collections
import contextlib
import os
import random
import re
import time
import types
import uuid

import pytest

from conftest import eventually, get
from fuse.mount import EXPIRED, Mount, why_unavailable
from fuse.process import Process
from stores.cluster import Cluster
from stores.conftest import *  # noqa: F403

MIB = 1 << 20
NOBODY = {"user": 65534, "group": 65534, "extra_groups": []}
LONG_TIMEOUTS = "attr_timeout=600,entry_timeout=600"
NO_TIMEOUTS = "attr_timeout=0,entry_timeout=0"
NO_PERIODIC_COMMITS = "goosefs.fuse.commit.interval=-1"
# A stream of more than 5 MiB has no copy in the spool.
SMALL_STREAM_LIMIT = "goosefs.fuse.spool.stream.limit=5MB"
SMALL_SPOOL = "goosefs.fuse.spool.quota=6MB"
# The flags of the modes "r+", "w+" and "a+". `UPDATE` also creates the file.
UPDATE = os.O_RDWR | os.O_CREAT
REWRITE = UPDATE | os.O_TRUNC
APPEND = UPDATE | os.O_APPEND
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


def needs_linux(major, minor, ability):
    """Marks a test of a guarantee that older kernels lack, according to the manual's table of kernels."""
    running = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
    return pytest.mark.skipif(running < (major, minor), reason=f"Linux before {major}.{minor} cannot {ability}")


needs_expiry = needs_linux(6, 2, "expire a name")
needs_resend = needs_linux(6, 9, "resend a request")


def content(size, seed=0):
    return random.Random(seed).randbytes(size)


@contextlib.contextmanager
def fails(*errnos):
    with pytest.raises(OSError) as raised:
        yield
    assert raised.value.errno in errnos, raised.value


def consistently(condition, seconds=1):
    """Checks that `condition()` stays true, where no event marks the time at which it would become false."""
    deadline = time.monotonic() + seconds

    def is_over():
        assert condition()
        return time.monotonic() > deadline

    eventually(is_over, seconds + 30)


@contextlib.contextmanager
def master_calls(cluster):
    """Yields a counter that, after the block, has the block's master calls by method, without periodic ones."""

    def totals():
        page = eventually(lambda: get(cluster.ports["web"], "/metrics/prometheus"))
        found = collections.Counter()
        for method, count in re.findall(r'^goosefs_master_request_seconds_count{method="(\w+)".* (\d+)$', page, re.M):
            # Every mount on the host sends MasterInfo when a concurrent test asks for the mounts' statistics.
            if not re.search("Renew|KeepAlive|Heartbeat|GetWorkerInfoList|ListMasters|^MasterInfo", method):
                found[method] += int(count)
        return found

    calls, before = collections.Counter(), totals()
    yield calls
    calls.update(totals() - before)


@pytest.fixture(scope="package", autouse=True)
def fuse_device():
    if reason := why_unavailable():
        pytest.skip(reason)


@pytest.fixture
def start_mount():
    def check_log(mount):
        print(mount.log()[-4000:])
        assert "panicked" not in mount.log()
        assert EXPIRED not in mount.log()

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


@pytest.fixture
def scratch_store(shared, scratch):
    """The local directory that stores the files of `scratch`."""
    return shared.directory / "ufs" / scratch.root.lstrip("/")


@pytest.fixture
def mount_group(group, start_mount):
    """Mounts the root of a group of three masters at each call."""
    group.run("fs", "mkdir", "/ready")
    cluster = types.SimpleNamespace(binary=group.binary, address=group.addresses("rpc"))
    return lambda options="": start_mount(cluster, "/", options)


@pytest.fixture
def start_process():
    """Starts a `Process`, and kills it after the test."""
    with contextlib.ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(Process(*arguments, **options))


@pytest.fixture
def hosts(start_scratch, start_process):
    """Two processes, each in its own mount of one directory."""
    return start_process(start_scratch()), start_process(start_scratch())
