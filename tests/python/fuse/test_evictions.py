"""Two hosts that share a file while the cache evicts it. The shard repeats the other modules' tests of two hosts."""

import contextlib
import importlib
import inspect
import os
import types

import pytest

from full_cache.churn import SMALL_CACHE, Churn
from fuse.conftest import MIB, REWRITE, UPDATE
from stores.cluster import Cluster

MODULES = ["links", "locks", "logs", "merges", "restarts", "writes"]
# A reader keeps a replaced version only until it is evicted (FUSE-4).
NEEDS_CACHE = ["test_descriptors_and_mappings_keep_their_files"]
HALF_BYTES = MIB // 2 + 100


def repeated(test):
    """Returns a heavy copy of a test that runs beside evictions. Marks on the test itself would reach its module."""
    copy = types.FunctionType(test.__code__, test.__globals__)
    copy.pytestmark = list(getattr(test, "pytestmark", []))
    return pytest.mark.full(pytest.mark.usefixtures("evictions")(copy))


for module in MODULES:
    for name, function in vars(importlib.import_module(f"fuse.test_{module}")).items():
        if name.startswith("test_") and name not in NEEDS_CACHE and "hosts" in inspect.signature(function).parameters:
            globals()[name] = repeated(function)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("evicting"), SMALL_CACHE)) as cluster:
        yield cluster.start()


@pytest.fixture(scope="module")
def churn(shared):
    return Churn(shared)


@pytest.fixture
def hosts(start_scratch, start_process):
    """Hosts without a worker, because a short-circuit read keeps its block from being evicted."""
    return [start_process(start_scratch("goosefs.user.short.circuit.enabled=false")) for _ in range(2)]


@pytest.fixture
def evictions(churn):
    with churn.running():
        yield


@pytest.mark.parametrize("ending", ["msync", "munmap", "new daemon"])
def test_a_mapped_half_is_merged_after_the_cache_has_turned_over(hosts, churn, ending):
    a, b = hosts
    a.write_file("f", bytes(2 * HALF_BYTES))
    for host in hosts:
        host.map_file("f", is_writable=True)
    a.write_mapping("f", 0, b"a" * HALF_BYTES)
    b.write_mapping("f", HALF_BYTES, b"b")
    a.sync_mapping("f")
    churn.turn_over()
    if ending == "new daemon":
        b.mount.replace_daemon()
    b.write_mapping("f", HALF_BYTES, b"b" * HALF_BYTES)
    if ending == "msync":
        b.sync_mapping("f")
    b.unmap("f")
    b.mount.wait_until_closed()
    assert b.mount.metric("lost_writes_total") == 0
    assert b.read_file("f") == b"a" * HALF_BYTES + b"b" * HALF_BYTES


@pytest.mark.parametrize("writer", ["creator", "write-only"])
def test_a_written_byte_is_merged_after_the_cache_has_turned_over(hosts, churn, writer):
    a, b = hosts
    fd = a.open("f", REWRITE)
    a.ftruncate(fd, MIB)
    a.fsync(fd)
    if writer == "write-only":
        a.close(fd)
        a.mount.wait_until_closed()
        fd = a.open("f", os.O_WRONLY)
        a.pwrite(fd, b"a", 1)
    b.close(b.create("f", UPDATE, b"b"))
    churn.turn_over()
    a.pwrite(fd, b"a", 1)
    a.close(fd)
    assert b.read_file("f") == b"ba".ljust(MIB, b"\0")
