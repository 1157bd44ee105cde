"""Fixtures: `start_cache` starts a cluster and fills its cache, and `connect` returns a reader of it."""

import contextlib
import dataclasses
import functools
import shutil
import tempfile
from pathlib import Path

import pytest

from bench.split_cluster import SplitCluster
from full_cache.cache import Cache, Layout
from full_cache.loaders import FILE_BYTES, layout_for, upload_data_set
from full_cache.readers import Gateway, Jar, Mounted, Official, Package
from fuse.mount import why_unavailable
from spark.gateway import Jvm
from stores.conftest import *  # noqa: F403
from stores.s3 import Bucket

# Added to the benchmark's targets for epochs, because prefetch and eviction race with the readers on a busy machine.
MARGIN = 0.05
# The bounds for rolling warming with a third of the data cached, per read.
WAITS_MAX = 0.45
GETS_MAX = 0.75


def full(*values):
    return pytest.param(*values, marks=pytest.mark.full)


def assert_gains(shares):
    assert shares.waits < WAITS_MAX, shares
    assert shares.gets <= GETS_MAX, shares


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
def training_bucket(minio_server):
    return Bucket(minio_server)


@pytest.fixture(scope="session")
def data_set(training_bucket):
    """Returns the data set with files of the given length. The tests share it, and must not change it."""
    return functools.cache(lambda length=FILE_BYTES: upload_data_set(training_bucket, f"set-{length}", length=length))


@pytest.fixture
def start_training_cache(tmp_path, training_bucket):
    """Starts an empty cache for a data set. Takes the arguments of `layout_for`."""

    def start(files, share=1 / 3, cluster_type=SplitCluster, **options):
        layout = dataclasses.replace(layout_for(files, share, **options), cluster_type=cluster_type)
        return Cache(cleanup, Path(tempfile.mkdtemp(dir=tmp_path)), training_bucket, layout)

    with contextlib.ExitStack() as cleanup:
        yield start


@pytest.fixture(scope="session")
def plain_jvm(tmp_path_factory):
    if not (shutil.which("javac") and shutil.which("mvn")):
        pytest.skip("needs a JDK and Maven")
    with contextlib.closing(Jvm(tmp_path_factory.mktemp("jvm"), [])) as jvm:
        yield jvm


@pytest.fixture
def connect(request):
    def connect(cache, path="official", **options):
        if path == "jar":
            return Jar(cache, request.getfixturevalue("plain_jvm"))
        if path == "mount" and (reason := why_unavailable()):
            pytest.skip(reason)
        return {"official": Official, "gateway": Gateway, "mount": Mounted, "package": Package}[path](cache, **options)

    return connect
