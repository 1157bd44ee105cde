"""The suites of the official Python client and of Lance, against a secured cluster behind a relay."""

import contextlib

import pytest

from conftest import fs as fs
from security.relay import FIRST_WORKER_HOST, Relay
from test_lance import *  # noqa: F403
from test_official_client import *  # noqa: F403

pytestmark = pytest.mark.full

# A relay without a secret identifies clients by their account, so it needs no handshake.
del test_nosasl_clients_are_served  # noqa: F821


class Relayed:
    """A cluster with the addresses of its relay."""

    def __init__(self, cluster, relay):
        self.address, self.worker_address = relay.address, f"{FIRST_WORKER_HOST}:{relay.port}"
        self.store, self.kill, self.start = cluster.store, cluster.kill, cluster.start


@contextlib.contextmanager
def relayed(cluster):
    cluster.admin.cli("fs", "chown", "ann", "/")
    with Relay(cluster.token_user("ann")) as relay:
        # A worker gets its address when a client first lists the workers.
        relay.client()
        yield Relayed(cluster, relay)


@pytest.fixture(scope="module")
def local(secured):
    with relayed(secured) as cluster:
        yield cluster


@pytest.fixture
def own_local(start_secured):
    with relayed(start_secured()) as cluster:
        yield cluster
