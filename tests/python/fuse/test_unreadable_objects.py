"""Objects that can be listed but not read: another program has used a customer key, or a policy denies them."""

import errno
import os
import subprocess

import pytest

from fuse.conftest import LIGHT_MINIO, NO_TIMEOUTS, fails
from stores.s3 import Bucket, SecureMinio

CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}


@pytest.fixture(scope="module")
def secure_server(tmp_path_factory):
    if not os.environ.get("GOOSEFS_TEST_MINIO"):
        pytest.skip("MinIO is not installed")
    with SecureMinio(tmp_path_factory.mktemp("minio"), LIGHT_MINIO) as server:
        yield server


def test_an_object_with_a_customer_key_is_listed_and_removed_but_not_read(secure_server, start_local, start_mount):
    bucket = Bucket(secure_server)
    directories = ["moved", "read", "removed", "tree", "command", "rewritten", "replaced"]
    for name in directories:
        bucket.put(f"{name}/plain", b"plain")
        bucket.put(f"{name}/sealed", b"a secret", **CUSTOMER_KEY)
    cluster = start_local(environment={"AWS_CA_BUNDLE": secure_server.certificate})
    cluster.mount("data", f"s3://{bucket.name}/", secure_server.endpoint)
    mount = start_mount(cluster, options=NO_TIMEOUTS)

    assert subprocess.run(["mv", "moved", "e"], cwd=mount.path, capture_output=True).returncode == 1
    assert os.listdir(mount / "moved") == ["plain", "sealed"]

    assert (mount / "read/sealed").stat().st_size == len(b"a secret")
    with fails(errno.EACCES):
        (mount / "read/sealed").read_bytes()
    assert "customer key" in cluster.run("fs", "cat", "/data/read/sealed").stderr

    mount.sh("rm removed/sealed; rm -r tree; echo new >rewritten/sealed; mv replaced/plain replaced/sealed")
    cluster.cli("fs", "rm", "/data/command/sealed")
    assert (bucket.get("rewritten/sealed"), bucket.get("replaced/sealed")) == (b"new\n", b"plain")
    sealed = [key for key in bucket.keys() if key.endswith("sealed")]
    assert sealed == ["moved/sealed", "read/sealed", "replaced/sealed", "rewritten/sealed"]


@pytest.mark.parametrize("status", [400, 403])
def test_an_object_that_cannot_be_looked_up_does_not_fail_its_directory(bucket, proxy, mount, status):
    bucket.put("d/plain", b"plain")
    # A listing that contradicts a recent write is confirmed by a lookup.
    (mount / "d/closed").write_bytes(b"own")
    bucket.put("d/closed", b"from another writer")
    refusals = proxy.refuse(("HeadObject", "GetObject"), "d/closed", status=status, code="Refused")
    assert os.listdir(mount / "d") == ["closed", "plain"]
    assert refusals.requests
