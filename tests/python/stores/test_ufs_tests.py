"""`goosefs runUfsTests` on a bucket. test_every_command.py runs it on a local directory."""

import json
import signal

import pytest

from stores import conformance
from stores.cluster import store_flags
from stores.quirks import is_conditional

EXISTING = {"scratch/keep": b"the operator's data"}


@pytest.mark.full
@pytest.mark.minio
def test_minio_conforms_except_for_conditional_copies(bucket):
    bucket.put_many(EXISTING)
    flags = store_flags(bucket.server.endpoint)
    found = conformance.capabilities(f"s3://{bucket.name}/scratch", *flags, failing=["copying_a_version"])
    assert {"etags", "exclusiveCreate"} <= found and not {"rename", "directories"} & found
    assert bucket.keys() == list(EXISTING)


@pytest.mark.full
def test_failures_are_reported_and_the_prefix_is_removed(bucket, proxy):
    bucket.put_many(EXISTING)
    # Only small checks may write, which keeps this test quick.
    for operation in ["CreateMultipartUpload", "CopyObject"]:
        proxy.refuse(operation)
    proxy.refuse("PutObject", where=lambda request: request.request_bytes > 1000)
    code, stdout, stderr = conformance.run(f"s3://{bucket.name}/scratch", *store_flags(proxy.endpoint))
    assert code == 1 and "panicked" not in stderr
    assert "PASS  directory_listing_order\n" in stdout
    assert "FAIL  copies: cannot copy s3://" in stdout and "AccessDenied" in stdout
    assert bucket.keys() == list(EXISTING)


def test_an_interrupted_run_removes_its_prefix(bucket, proxy):
    with proxy.hold("ListObjects", "*/directory_listing_order/deep/", times=1) as held:
        process = conformance.start(f"s3://{bucket.name}", *store_flags(proxy.endpoint))
        held.wait()
        assert bucket.keys()
        process.send_signal(signal.SIGINT)
        _, stderr = process.communicate(timeout=60)
    assert process.returncode == 1 and "interrupted after 1 of" in stderr
    assert bucket.keys() == []


def test_a_missing_store_is_one_error(tmp_path):
    code, stdout, stderr = conformance.run(tmp_path / "missing")
    assert (code, stdout) == (1, "") and "does not exist" in stderr


@pytest.mark.minio
def test_refused_and_ignored_conditions_are_reported(bucket, proxy):
    # Every check fails at once, which leaves only the probe.
    proxy.refuse("PutObject", "*/*/")
    outage = proxy.refuse("PutObject", "*/target", status=500, code="InternalError", times=1)
    proxy.respond("PutObject", where=lambda request: "if-match" in request.headers)
    proxy.refuse(("CopyObject", "DeleteObject"), where=is_conditional, status=501, code="NotImplemented")
    arguments = [f"s3://{bucket.name}", *store_flags(proxy.endpoint)]
    report = json.loads(conformance.run(*arguments, "--json")[1])
    assert outage.requests
    assert report["quirks"] == ["no-put-if-match", "no-copy-if-absent", "no-copy-if-match", "no-delete-if-match"]
    assert report["capabilities"]["exclusiveCreate"] and not report["capabilities"]["conditionalWrite"]
    assert "Weaker guarantees:\n  changing a small file can overwrite" in conformance.run(*arguments)[1]
    assert bucket.keys() == [] and not bucket.open_uploads()


@pytest.mark.parametrize(
    "headers, damages_gzip, drops_tags",
    [
        ({"Server": "MinIO"}, False, False),
        ({"Server": "SeaweedFS 30GB 4.00"}, True, False),
        ({"Server": "Ceph Object Gateway", "x-rgw-object-type": "Normal"}, False, True),
    ],
)
def test_the_copy_defects_of_a_known_server_are_reported(bucket, proxy, headers, damages_gzip, drops_tags):
    # Every check fails at once, which leaves only the probes.
    proxy.refuse("PutObject", "*/*/")
    proxy.respond("HeadObject", "*/headers", headers=headers | {"Content-Length": "7", "ETag": '"1"'})
    report = json.loads(conformance.run(f"s3://{bucket.name}", *store_flags(proxy.endpoint), "--json")[1])
    assert report["capabilities"]["copyDamagesGzip"] is damages_gzip
    assert report["capabilities"]["copyDropsTags"] is drops_tags
