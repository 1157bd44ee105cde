"""Fixtures: `job` reads `bucket` through `servers`. The job reaches the store by `direct`, the servers by `behind`."""

import contextlib

import pytest

from spark.connectors import ACCELERATION, accelerated, connector_settings, namespace_flags
from spark.cos import CosFront
from spark.gateway import Job, Jvm
from spark.servers import Servers
from stores.conftest import *  # noqa: F403
from stores.proxy import Proxy

FRONTS = {"cosn": CosFront, "s3a": Proxy}


@pytest.fixture(params=["cosn", pytest.param("s3a", marks=pytest.mark.full)])
def scheme(request):
    return request.param


@pytest.fixture
def uri(scheme, bucket):
    return f"{scheme}://{bucket.name}"


@pytest.fixture
def direct(scheme, s3_server):
    with FRONTS[scheme](s3_server.port) as front:
        yield front


@pytest.fixture
def behind(scheme, s3_server):
    with FRONTS[scheme](s3_server.port) as front:
        yield front


@pytest.fixture
def servers(tmp_path):
    with contextlib.closing(Servers(tmp_path / "cluster")) as servers:
        yield servers.start()
        print(servers.output()[-4000:])


@pytest.fixture
def mount(servers, scheme, uri, behind):
    """Creates a namespace over a prefix of the bucket."""

    def create(name="data", prefix="", flags=()):
        servers.cli("ns", "create", name, f"{uri}/{prefix}", *namespace_flags(scheme, behind.server_port), *flags)

    return create


@pytest.fixture
def settings(servers, scheme, direct):
    """A job's Hadoop configuration. It notices changes quickly, and does not fall back because the machine is busy."""
    timing = {
        "goosefs.user.client.namespace.refresh.interval": "200ms",
        "goosefs.user.metrics.heartbeat.interval": "1s",
        f"{ACCELERATION}.retry.interval": "200ms",
        f"{ACCELERATION}.timeout": "30s",
        f"{ACCELERATION}.read.timeout": "30s",
    }
    return connector_settings(scheme, direct.server_port) | accelerated(servers.address) | timing


@pytest.fixture(scope="session")
def jvms():
    started = {}
    yield started
    for jvm in started.values():
        jvm.close()


@pytest.fixture
def jvm(jvms, scheme, tmp_path_factory):
    """A shared JVM that has only the connector of `scheme` on its class path."""
    if scheme not in jvms:
        jvms[scheme] = Jvm(tmp_path_factory.mktemp("jvm"), [scheme])
    jvm = jvms[scheme]
    logged = len(jvm.log())
    yield jvm
    jvm.site_file.write_text("")
    print(jvm.log()[logged:][-4000:])


@pytest.fixture
def start_job(jvm, uri, settings):
    with contextlib.ExitStack() as jobs:

        def start(overrides=(), uri=uri):
            return jobs.enter_context(contextlib.closing(Job(jvm, uri, settings | dict(overrides))))

        yield start


@pytest.fixture
def job(mount, start_job):
    mount()
    return start_job()
