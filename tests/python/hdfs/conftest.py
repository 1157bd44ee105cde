"""Fixtures: `cluster` serves the new directory `base` of the shared cluster `dfs` at /data."""

import shutil
import uuid

import pytest

from stores.conftest import *  # noqa: F403
from stores.hdfs import MiniDfs

BLOCK_BYTES = 1 << 20


def attributes(properties):
    return [f"--attribute={key}={value}" for key, value in properties.items()]


@pytest.fixture(scope="package", autouse=True)
def java():
    if not (shutil.which("javac") and shutil.which("mvn")):
        pytest.skip("needs a JDK and Maven")


@pytest.fixture(scope="module")
def dfs(tmp_path_factory):
    with MiniDfs(tmp_path_factory.mktemp("dfs"), settings={"dfs.blocksize": str(BLOCK_BYTES)}) as dfs:
        yield dfs


@pytest.fixture
def base(dfs):
    path = f"/{uuid.uuid4().hex}"
    dfs.mkdir(path)
    return path


@pytest.fixture
def start_cluster(start_local, dfs, base):
    def start(settings=(), flags=()):
        cluster = start_local(settings)
        cluster.cli("ns", "create", "data", dfs.uri + base, *flags)
        return cluster

    return start
