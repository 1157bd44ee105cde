"""Fixtures: `inside` uses the table `t` of `bucket` through `cluster`, and `outside` uses it directly."""

import contextlib
import getpass
import os
from unittest import mock

import pytest

from engines.driver import Driver
from engines.manual import documented
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, local_port
from spark.connectors import PACKAGE, connector_settings
from stores.conftest import *  # noqa: F403
from stores.s3 import ACCESS_KEY, SECRET_KEY, clean_environment
from tables.writers import DeltaRs, SparkDelta

SPARK_SETTINGS = {
    "spark.databricks.delta.retentionDurationCheck.enabled": "false",
    "spark.hadoop.fs.gfs.impl": f"{PACKAGE}.FileSystem",
}


@pytest.fixture(autouse=True)
def without_cloud_settings():
    """Hides the user's credentials and proxies from delta-rs, which runs in this process."""
    own = {name: value for name, value in os.environ.items() if name.startswith("GOOSEFS_")}
    with mock.patch.dict(os.environ, clean_environment() | own, clear=True):
        yield


@pytest.fixture(params=["default", "1h"])
def cluster(request, start_local, bucket):
    """Reaches the store without `proxy`, which cannot respond while delta-rs holds Python's interpreter lock."""
    cluster = start_local()
    cluster.mount("data", f"s3://{bucket.name}/", bucket.server.endpoint, "--freshness", request.param)
    return cluster


@pytest.fixture
def mount(cluster):
    """A mount with default options, so the kernel caches names and attributes."""
    if reason := why_unavailable():
        pytest.skip(reason)
    with Mount(cluster) as mount:
        yield mount


@pytest.fixture
def gateway(cluster):
    return Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser())


@pytest.fixture(scope="session")
def driver(tmp_path_factory):
    """Spark 4, because Delta 3.2 adds the JVM's own commits to its S3 listings even after they were deleted."""
    with contextlib.closing(Driver(tmp_path_factory.mktemp("spark"), "spark")) as driver:
        yield driver


@pytest.fixture(scope="session")
def application(driver):
    with driver.application(documented("Delta Lake") | SPARK_SETTINGS) as application:
        yield application


@pytest.fixture
def spark(driver, application):
    yield application
    driver.clear_caches()


@pytest.fixture
def outside(bucket):
    store = Endpoint(bucket.server.port, ACCESS_KEY, SECRET_KEY)
    return DeltaRs(f"s3://{bucket.name}/t", storage_options(store))


@pytest.fixture(params=["delta_rs_mount", "delta_rs_gateway", "spark_mount", "spark_gfs", "spark_gateway"])
def inside(request, cluster):
    return request.getfixturevalue(request.param)


@pytest.fixture
def delta_rs_mount(mount):
    return DeltaRs(str(mount / "t"), {})


@pytest.fixture
def delta_rs_gateway(gateway):
    return DeltaRs("s3://data/t", storage_options(gateway))


@pytest.fixture
def spark_mount(spark, mount):
    return SparkDelta(spark, (mount / "t").as_uri())


@pytest.fixture
def spark_gfs(cluster, spark):
    return SparkDelta(spark, f"gfs://{cluster.address}/data/t")


@pytest.fixture
def spark_gateway(gateway, spark):
    access_key = {"fs.s3a.access.key": gateway.key_id, "fs.s3a.secret.key": gateway.secret}
    for key, value in (connector_settings("s3a", gateway.port) | access_key).items():
        spark.session.sparkContext().hadoopConfiguration().set(key, value)
    return SparkDelta(spark, "s3a://data/t")


def storage_options(endpoint):
    return endpoint.variables() | {"AWS_ALLOW_HTTP": "true"}
