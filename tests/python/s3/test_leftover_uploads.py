"""Multipart uploads that lose their owner."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from goosefs import WriteType

from s3.gateway import MIB, Upload
from stores.s3 import Bucket

pytestmark = pytest.mark.shared_cluster


@pytest.mark.parametrize("flags", [[], ["--force"]], ids=["checked", "forced"])
def test_deleting_a_namespace_aborts_its_uploads_and_no_others(cluster, s3, bucket, proxy, flags):
    doomed = Bucket(bucket.server)
    cluster.mount(doomed.name, f"s3://{doomed.name}/", proxy.endpoint)
    Upload(s3, "k", doomed.name).put(1, b"1")
    other = Upload(s3, "k").put(1, b"2")
    assert cluster.run("ns", "delete", *flags, doomed.name, user="ann").returncode != 0
    assert doomed.open_uploads() == ["k"]
    cluster.cli("ns", "delete", *flags, doomed.name)
    assert doomed.open_uploads() == []
    other.complete()
    assert bucket.get("k") == b"2"


@pytest.mark.own_cluster
def test_an_upload_can_be_aborted_before_its_gateway_has_responded(s3, bucket, proxy):
    with ThreadPoolExecutor() as threads, proxy.hold("CreateMultipartUpload", "k", after=True) as held:
        creation = threads.submit(s3.create_multipart_upload, Bucket="data", Key="k")
        held.wait()
        [listed] = s3.list_multipart_uploads(Bucket="data")["Uploads"]
        s3.abort_multipart_upload(Bucket="data", Key="k", UploadId=listed["UploadId"])
    assert creation.exception()
    assert bucket.open_uploads() == []


def test_an_upload_whose_id_never_arrived_holds_no_data(fs, bucket, proxy):
    proxy.refuse("CreateMultipartUpload", status=500, code="InternalError", after=True, times=1)
    fs.write_file("/data/k", bytes(9 * MIB), write_type=WriteType.Through)
    assert bucket.get("k") == bytes(9 * MIB)
    [left] = bucket.client.list_multipart_uploads(Bucket=bucket.name, Prefix="k")["Uploads"]
    at = {"Bucket": bucket.name, "Key": "k", "UploadId": left["UploadId"]}
    assert "Parts" not in bucket.client.list_parts(**at)
    bucket.client.abort_multipart_upload(**at)
