"""Fixtures: `gateway` is the superuser's endpoint of `cluster`, and `s3` is a boto3 client for it."""

import getpass

import pytest

from s3.gateway import Endpoint, local_port
from stores.conftest import *  # noqa: F403


@pytest.fixture(autouse=True)
def no_instance_metadata(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture
def connect():
    """Creates a key and returns its endpoint."""
    return lambda cluster, user=None: Endpoint.create_key(cluster.cli, local_port(cluster), user or getpass.getuser())


@pytest.fixture
def gateway(cluster, connect):
    return connect(cluster)


@pytest.fixture
def s3(gateway):
    return gateway.client()
