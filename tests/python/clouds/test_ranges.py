"""Cold reads from COS and OSS use parallel ranges, and still verify the whole object."""

import contextlib
import errno
import os
import random

import pytest

from clouds.bucket import byte_range
from clouds.vendors import Cos, Oss
from fuse.conftest import fails
from fuse.mount import Mount, why_unavailable

CONTENT = random.Random(0).randbytes((9 << 20) + 1)


def damage_next_read(store, offset):
    """Flips a bit in the next response that has the byte at `offset`."""
    serve = store.serve

    def damaged(request, body):
        status, headers, content = serve(request, body)
        if status == 206 and (span := byte_range(request.headers["range"])).start <= offset < span.stop:
            store.serve = serve
            content = bytearray(content)
            content[offset - span.start] ^= 1
        return status, headers, content

    store.serve = damaged


@pytest.fixture(params=[Cos, Oss])
def store(request):
    with request.param() as store:
        store.put("key", CONTENT)
        yield store


def test_a_cold_read_requests_its_ranges_in_parallel(cluster, store):
    cluster.cli(*store.create_arguments("data"))
    cluster.cli("fs", "ls", "/data")
    with store.hold("GetObject", where=lambda request: byte_range(request.headers["range"]).start > 0) as held:
        load = cluster.spawn("fs", "load", "/data/key")
        held.wait(2)
    assert load.wait(60) == 0
    assert cluster.client().read_file("/data/key") == CONTENT
    assert sum(request.response_bytes for request in store.requests("GetObject")) == len(CONTENT)


@pytest.mark.parametrize("policy", ["CACHE", "NO_CACHE"])
def test_damage_in_any_range_fails_the_read_and_is_not_cached(cluster, store, policy):
    cluster.cli(*store.create_arguments("data"), "--rPolicy", policy)
    for offset in [2 << 20, 5 << 20, len(CONTENT) - 1]:
        store.put(str(offset), CONTENT)
        damage_next_read(store, offset)
        done = cluster.run("fs", "cat", f"/data/{offset}", text=False)
        assert done.returncode and b"corrupted in transit" in done.stderr and len(done.stdout) < len(CONTENT)
        assert cluster.client().read_file(f"/data/{offset}") == CONTENT


@pytest.mark.skipif(bool(why_unavailable()), reason="needs FUSE")
@pytest.mark.parametrize("store", [Cos], indirect=True)
@pytest.mark.parametrize("options", ["", "direct_io", "local_lock"])
def test_damage_fails_a_mounts_descriptors_and_drops_their_pages(cluster, store, options):
    cluster.cli(*store.create_arguments("data"))
    with Mount(cluster, options=options) as mount:
        for offset in [100, 5 << 20]:
            store.put(str(offset), CONTENT)
            damage_next_read(store, offset)
            path = mount / str(offset)
            reader, bystander = os.open(path, os.O_RDONLY), os.open(path, os.O_RDONLY)
            with fails(errno.EIO):
                while os.read(reader, 128 << 10):
                    pass
            with fails(errno.EIO):
                os.pread(bystander, 1, len(CONTENT) - 1)
            store.clear()
            assert path.read_bytes() == CONTENT
            assert sum(request.response_bytes for request in store.requests("GetObject")) == len(CONTENT)
            for descriptor in [reader, bystander]:
                # With local locks, the kernel does not tell the daemon of a reader's `close`.
                with contextlib.nullcontext() if options == "local_lock" else fails(errno.EIO):
                    os.close(descriptor)
