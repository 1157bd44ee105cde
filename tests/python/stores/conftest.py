"""Fixtures: `cluster` serves `bucket` at /data, and reaches it through `proxy`."""

import contextlib
import os
import shutil

import pytest

from prerequisites import prepare
from stores.azure import Azurite
from stores.cluster import Cluster
from stores.proxy import Proxy
from stores.s3 import Bucket, Server

# Objects stay in the page cache, and no scanner walks the buckets of earlier tests.
LIGHT_MINIO = {"MINIO_API_ODIRECT": "off", "_MINIO_SCANNER": "off"}


@pytest.fixture(scope="session")
def moto_server(tmp_path_factory):
    with Server("moto", tmp_path_factory.mktemp("moto")) as server:
        yield server


@pytest.fixture(scope="session")
def minio_server(tmp_path_factory):
    if not os.environ.get("GOOSEFS_TEST_MINIO"):
        pytest.skip("MinIO is not installed: put micromamba or minio on PATH")
    with Server("minio", tmp_path_factory.mktemp("minio"), LIGHT_MINIO) as server:
        yield server
    shutil.rmtree(server.directory / "data")


@pytest.fixture(scope="session")
def azurite_server(tmp_path_factory):
    with Azurite(tmp_path_factory.mktemp("azurite")) as server:
        yield server


@pytest.fixture
def s3_server(request):
    """MinIO if it is installed, and otherwise moto. A `moto` or `minio` mark overrides this."""
    marked = request.node.get_closest_marker
    use_minio = marked("minio") or (os.environ.get("GOOSEFS_TEST_MINIO") and not marked("moto"))
    return request.getfixturevalue("minio_server" if use_minio else "moto_server")


@pytest.fixture
def bucket(s3_server):
    return Bucket(s3_server)


@pytest.fixture
def proxy(s3_server):
    with Proxy(s3_server.port) as proxy:
        yield proxy


@pytest.fixture
def start_local(tmp_path):
    """Starts clusters without a namespace. Takes the arguments of `Cluster`."""
    clusters = []

    def start(settings=(), **options):
        clusters.append(Cluster(tmp_path / f"cluster{len(clusters)}", settings, **options))
        return clusters[-1].start()

    yield start
    for cluster in clusters:
        cluster.close()
        # pytest shows this only for a failed test.
        print(cluster.output()[-4000:])


@pytest.fixture(scope="module")
def module_cluster(tmp_path_factory):
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("cluster"))) as cluster:
        yield cluster.start()
    shutil.rmtree(cluster.directory)


@pytest.fixture
def reused_cluster(module_cluster):
    """The module's cluster, whose namespace /data is deleted after the test."""
    process = module_cluster.process
    yield module_cluster
    print(module_cluster.output()[-4000:])
    module_cluster.close_clients()
    module_cluster.cli("ns", "delete", "--force", "data")
    assert module_cluster.process is process, "a test that restarts its cluster needs the mark own_cluster"


@pytest.fixture
def start_cluster(request, bucket, proxy, start_local):
    """Like `start_local`, and mounts the bucket at /data with the given extra `flags` of `ns create`.

    Under the mark `shared_cluster`, a call without settings or options uses the module's cluster.
    """
    marked = request.node.get_closest_marker
    may_share = marked("shared_cluster") and not marked("own_cluster")

    def start(settings=(), flags=(), prefix="", **options):
        if may_share and not settings and not options:
            cluster = request.getfixturevalue("reused_cluster")
        else:
            cluster = start_local(settings, **options)
        cluster.mount("data", f"s3://{bucket.name}/{prefix}", proxy.endpoint, *flags)
        proxy.clear()
        return cluster

    return start


@pytest.fixture
def cluster(start_cluster):
    return start_cluster()


@pytest.fixture
def fs(cluster):
    """The official Python client, with default settings."""
    return cluster.client()


@pytest.fixture(scope="session")
def old_binary():
    """The binary of the previous release."""
    return prepare("previous-release")


@pytest.fixture(scope="session")
def sixth_binary():
    """The binary of release 0.6.0."""
    return prepare("sixth-release")


@pytest.fixture(scope="session")
def fifth_binary():
    """The binary of release 0.5.0."""
    return prepare("fifth-release")


@pytest.fixture(scope="session")
def third_binary():
    """The binary of release 0.3.0."""
    return prepare("third-release")


@pytest.fixture(
    scope="session", params=["third-release", "fourth-release", "fifth-release", "sixth-release", "previous-release"]
)
def recent_binary(request):
    """The binary of each release to which a cluster can be rolled back."""
    return prepare(request.param)


@pytest.fixture(scope="session")
def second_binary():
    """The binary of release 0.2.0."""
    return prepare("second-release")


@pytest.fixture(scope="session")
def first_binary():
    """The binary of the first release."""
    return prepare("first-release")
