"""Fixtures: `servers` has `bucket` at /lake. Spark reaches the store by `direct`, the servers by `behind`."""

import contextlib
import getpass

import pytest

from engines.driver import Driver
from engines.manual import documented
from s3.gateway import Endpoint, proxy_process
from spark.conftest import *  # noqa: F403
from spark.connectors import ACCELERATION, connector_settings, same_store
from spark.gateway import counting


@pytest.fixture
def scheme():
    return "s3a"


@pytest.fixture(scope="session", params=["spark3", "spark"])
def version(request):
    return request.param


@pytest.fixture(scope="session")
def driver(version, tmp_path_factory):
    with contextlib.closing(Driver(tmp_path_factory.mktemp(version), version)) as driver:
        yield driver


@pytest.fixture
def start_spark(driver, servers, mount, direct, uri):
    """Starts an application with the manual's lines for Spark and the given settings. Use it in a `with` statement."""
    mount("lake")
    # Do not fall back because the machine is busy.
    timing = {f"{ACCELERATION}.timeout": "30s", f"{ACCELERATION}.read.timeout": "30s"}
    hadoop = connector_settings("s3a", direct.server_port) | same_store(uri, "/lake") | timing
    base = {f"spark.hadoop.{key}": value for key, value in hadoop.items()}
    base |= documented("Spark", {"master1:9200": servers.address})
    logged = len(driver.log())
    yield lambda settings=(): driver.application(base | dict(settings))
    print(driver.log()[logged:][-4000:])


@pytest.fixture
def gateway(servers):
    with proxy_process(servers, servers.address) as (_, port):
        yield Endpoint.create_key(servers.cli, port, getpass.getuser())


@pytest.fixture(params=["default", "1h"])
def freshness(request, start_spark, servers):
    """Sets the namespace's freshness. Under a duration, accelerated jobs get file status from the master."""
    servers.cli("ns", "setPolicy", "--freshness", request.param, "lake")
    return request.param


@pytest.fixture(params=["s3a", "gfs"])
def route(request):
    return request.param


@pytest.fixture
def root(route, uri):
    """The bucket's root on `route`."""
    return uri if route == "s3a" else "gfs:///lake"


@pytest.fixture
def other_root(route, uri):
    """The bucket's root on the other route."""
    return "gfs:///lake" if route == "s3a" else uri


@pytest.fixture
def cached(direct, behind):
    """Runs a query twice and returns its rows. Fails unless the JAR read all bytes of the second run from the cache."""

    def query(spark, statement):
        rows = spark.sql(statement)
        direct.clear()
        behind.clear()
        with counting(spark.java) as counted:
            assert spark.sql(statement) == rows
        assert counted["cached"] and not counted["fetched"] and not counted["fallback"], counted
        assert direct.requests("GetObject") == behind.requests("GetObject") == []
        return rows

    return query
