"""Fixtures: `cluster` serves Azurite's `container` at /data, and reaches it through `front`."""

import pytest

from freshness.conftest import *  # noqa: F403
from stores.azure import KEY_FLAGS, Container, azure_flags
from stores.proxy import Proxy


@pytest.fixture
def container(azurite_server):
    return Container(azurite_server)


@pytest.fixture
def front(azurite_server):
    with Proxy(azurite_server.port) as proxy:
        yield proxy


@pytest.fixture
def credential():
    return KEY_FLAGS


@pytest.fixture
def cluster(container, front, credential, reused_cluster):
    reused_cluster.cli("ns", "create", "data", container.uri, *azure_flags(front.endpoint, credential))
    front.clear()
    return reused_cluster
