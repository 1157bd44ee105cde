"""Buckets of one name at two endpoints are different stores."""

import pytest

from stores.cluster import store_flags
from stores.s3 import Bucket

pytestmark = pytest.mark.minio


def test_a_bucket_can_be_migrated_to_another_endpoint_under_its_name(cluster, bucket, proxy, moto_server):
    target = Bucket(moto_server, bucket.name)
    bucket.put("d/f", b"data")
    cluster.mount("new", f"s3://{bucket.name}", moto_server.endpoint)
    cluster.cli("fs", "cp", "-R", "/data/d", "/new/d")
    cluster.cli("fs", "rm", "-R", "/data/d")
    assert target.get("d/f") == b"data"
    assert bucket.keys() == []

    same_store = store_flags(proxy.endpoint.replace("127.0.0.1", "localhost"))
    assert "overlap" in cluster.run("ns", "create", "again", f"s3://{bucket.name}/d", *same_store).stderr
    assert "overlap" in cluster.run("ns", "update", "new", *same_store).stderr
