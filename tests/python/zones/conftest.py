"""Fixtures: `region` caches in each zone and is shared by a module. `start_region` starts one for a single test."""

import contextlib
import random
import shutil

import pytest

from fuse import mount
from launcher import eventually
from stores.conftest import *  # noqa: F403
from stores.s3 import Bucket
from zones.region import CACHE_PER_ZONE, Region, why_unavailable

MIB = 1 << 20
UNPERSISTED = [
    "-Dgoosefs.user.file.writetype.default=ASYNC_THROUGH",
    "-Dgoosefs.user.file.persistence.initial.wait.time=1h",
]


def start(cleanup, directory, server, settings):
    if reason := why_unavailable():
        pytest.skip(reason)
    cleanup.callback(lambda: [shutil.rmtree(path) for path in directory.iterdir() if path.is_dir()])
    return Region(cleanup, directory, Bucket(server), settings)


@pytest.fixture(scope="module")
def region(tmp_path_factory, minio_server):
    with contextlib.ExitStack() as cleanup:
        yield start(cleanup, tmp_path_factory.mktemp("region"), minio_server, CACHE_PER_ZONE)


@pytest.fixture
def start_region(tmp_path, minio_server):
    with contextlib.ExitStack() as cleanup:
        yield lambda settings: start(cleanup, tmp_path, minio_server, settings)


def put_files(region, directory, count, size):
    """Writes objects to the bucket, and returns their contents by key."""
    files = {f"{directory}/{n:03}": random.Random(f"{directory}{n}").randbytes(size) for n in range(count)}
    region.bucket.put_many(files)
    region.zones[0].run("fs", "ls", "-Dgoosefs.user.file.metadata.load.type=ALWAYS", f"/data/{directory}")
    return files


def write(zone, key, size, *flags):
    data = random.Random(key).randbytes(size)
    source = zone.region.directory / "source"
    source.write_bytes(data)
    zone.run("fs", "copyFromLocal", *flags, source, f"/data/{key}")
    return data


def cat(zone, keys):
    return zone.run("fs", "cat", *(f"/data/{key}" for key in keys))


def check(zone, files, read=cat):
    is_intact = read(zone, files) == b"".join(files.values())
    assert is_intact, f"zone {zone.name} read wrong bytes"


def await_copies(region, keys, zones):
    eventually(lambda: all(region.copies(f"/data/{key}") == zones for key in keys), 60, f"copies in {zones}")


def fetched_bytes(zone, directory):
    return sum(request.response_bytes for request in zone.store.requests("GetObject", f"{directory}/*"))


@contextlib.contextmanager
def mounted(zone, options=""):
    if reason := mount.why_unavailable():
        pytest.skip(reason)
    with contextlib.ExitStack() as cleanup:
        with zone.entered():
            path = cleanup.enter_context(mount.Mount(zone.region, options=options, site=zone.site)).path
        yield path
