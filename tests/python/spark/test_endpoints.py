"""Jobs whose endpoint is not the namespace's. Through S3A, `direct` and `behind` are two endpoints of one store."""

import pytest

from package.scenarios import job_variables
from spark.checks import content, sources, wait_until_cached
from spark.connectors import ACCELERATION, MASTERS, connector_settings, same_store
from stores.cluster import UNRECORDED_ENDPOINT
from stores.s3 import Bucket

pytestmark = [pytest.mark.full, pytest.mark.minio, pytest.mark.parametrize("scheme", ["s3a"])]
PRODUCTION = content(1)
STAGING = content(2)


@pytest.fixture
def warm(mount, start_job, bucket) -> None:
    mount(flags=["--freshness", "1h"])
    bucket.put("file", PRODUCTION)
    wait_until_cached(start_job(), "file", PRODUCTION)


@pytest.mark.parametrize("exclusive", ["", "data"])
def test_a_job_on_staging_never_gets_or_changes_productions_objects(warm, start_job, bucket, moto_server, exclusive):
    staging = Bucket(moto_server, bucket.name)
    staging.put("file", STAGING)
    job = start_job(connector_settings("s3a", moto_server.port) | {f"{ACCELERATION}.exclusive.namespaces": exclusive})
    assert job.read("file") == STAGING
    assert job.fs.delete(job.path("file"), False)
    assert not job.fs.exists(job.path("file"))
    job.write("output", STAGING)
    assert staging.contents() == {"output": STAGING}
    assert bucket.contents() == {"file": PRODUCTION}


def test_another_name_of_the_store_costs_a_head_unless_it_has_an_alias(warm, start_job, uri, direct, behind):
    for overrides, expected in [({}, ["HeadObject"]), (same_store(uri), [])]:
        job = start_job(overrides)
        direct.clear()
        behind.clear()
        assert sources(job, "file", PRODUCTION) == {"cached": len(PRODUCTION)}
        assert [request.operation for request in direct.requests() + behind.requests()] == expected


def test_a_namespace_without_an_endpoint_is_trusted_after_one_match(start_local, start_job, uri, bucket, direct):
    # An empty endpoint makes the servers follow their own environment.
    variables = job_variables("", bucket.server.endpoint)
    cluster = start_local(environment={name: value for name, value in variables.items() if name.startswith("AWS_")})
    flags = [UNRECORDED_ENDPOINT, "--attribute=fs.s3a.path.style.access=true", "--freshness=1h"]
    cluster.cli("ns", "create", "data", f"{uri}/", *flags)
    bucket.put("file", PRODUCTION)
    cluster.cli("fs", "load", "/data")
    job = start_job({MASTERS: cluster.address})
    direct.clear()
    for _ in range(3):
        assert job.read("file") == PRODUCTION
    assert [request.operation for request in direct.requests()] == ["HeadObject"]
