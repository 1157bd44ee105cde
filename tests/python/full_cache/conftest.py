"""Fixtures: `start_cache` starts a cluster and fills its cache, and `connect` returns a reader of it."""

import contextlib
import shutil

import pytest

from full_cache.cache import Cache, Layout
from full_cache.readers import Gateway, Jar, Mounted, Official
from fuse.mount import why_unavailable
from spark.gateway import Jvm
from stores.conftest import *  # noqa: F403

# Added to the benchmark's targets for epochs, because prefetch and eviction race with the readers on a busy machine.
MARGIN = 0.05


def full(*values):
    return pytest.param(*values, marks=pytest.mark.full)


@pytest.fixture
def start_empty_cache(tmp_path, bucket):
    """Takes the fields of `Layout`."""
    with contextlib.ExitStack() as cleanup:
        yield lambda **layout: Cache(cleanup, tmp_path, bucket, Layout(**layout))
    for log in tmp_path.glob("worker*.log"):
        print(log.read_text(errors="replace")[-2000:])


@pytest.fixture
def start_cache(start_empty_cache):
    def start(**layout):
        cache = start_empty_cache(**layout)
        cache.fill()
        return cache

    return start


@pytest.fixture(scope="session")
def plain_jvm(tmp_path_factory):
    if not (shutil.which("javac") and shutil.which("mvn")):
        pytest.skip("needs a JDK and Maven")
    with contextlib.closing(Jvm(tmp_path_factory.mktemp("jvm"), [])) as jvm:
        yield jvm


@pytest.fixture
def connect(request):
    def connect(cache, path="official"):
        if path == "jar":
            return Jar(cache, request.getfixturevalue("plain_jvm"))
        if path == "mount" and (reason := why_unavailable()):
            pytest.skip(reason)
        return {"official": Official, "gateway": Gateway, "mount": Mounted}[path](cache)

    return connect
