"""Fixtures: `cluster` serves a new `bucket` of each real `server` at /data, without a proxy."""

import dataclasses
import shutil

import pytest

from freshness.conftest import *  # noqa: F403
from servers.ceph import Ceph
from servers.container import ContainerBucket
from servers.seaweedfs import SeaweedFs
from stores.azure import Azurite, azure_flags
from stores.cluster import store_flags
from stores.s3 import Bucket

SERVERS = {"ceph": Ceph, "seaweedfs": SeaweedFs, "azurite": Azurite}


@dataclasses.dataclass
class Store:
    bucket: Bucket | ContainerBucket
    uri: str
    flags: list[str]


@pytest.fixture(scope="module", params=["minio", *SERVERS])
def server(request, tmp_path_factory):
    if request.param == "minio":
        yield request.getfixturevalue("minio_server")
        return
    with SERVERS[request.param](tmp_path_factory.mktemp(request.param)) as server:
        yield server
    shutil.rmtree(server.directory)


@pytest.fixture
def store(server):
    if isinstance(server, Azurite):
        container = ContainerBucket(server)
        return Store(container, container.uri, azure_flags(server.endpoint))
    bucket = Bucket(server)
    return Store(bucket, f"s3://{bucket.name}", store_flags(server.endpoint))


@pytest.fixture
def bucket(store):
    return store.bucket


@pytest.fixture
def cluster(start_local, store):
    cluster = start_local()
    cluster.cli("ns", "create", "data", store.uri, *store.flags)
    return cluster
