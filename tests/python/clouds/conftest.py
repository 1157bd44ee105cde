"""Every module runs in a network namespace with only loopback, so no cloud's default address can be reached."""

import contextlib

import pytest

from bench import network
from clouds.identity import IdentityServer
from stores.cluster import Cluster
from stores.conftest import start_local  # noqa: F401


@pytest.fixture(scope="module", autouse=True)
def private_network():
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(network.private())
        except OSError as error:
            pytest.skip(f"needs root and the ip command, for a network namespace: {error}")
        yield


@pytest.fixture(scope="module")
def identity(private_network):
    with IdentityServer() as server:
        yield server


@pytest.fixture(scope="module")
def environment():
    return {}


@pytest.fixture(scope="module")
def running(private_network, tmp_path_factory, environment):
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("cluster"), environment=environment)) as cluster:
        yield cluster.start()


@pytest.fixture
def cluster(running):
    """The module's cluster, whose namespace /data is deleted after the test."""
    yield running
    print(running.output()[-4000:])
    running.close_clients()
    running.run("ns", "delete", "--force", "data")
