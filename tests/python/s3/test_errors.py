"""The codes and fields of error documents."""

import dataclasses
from xml.etree import ElementTree

from s3.gateway import fails
from stores.s3 import Bucket

AT = {"Bucket": "data", "Key": "k"}


def test_errors_have_the_fields_of_s3(gateway, bucket):
    bucket.put("empty")
    copy = {"x-amz-copy-source": "data/empty", "x-amz-copy-source-if-match": '"other"'}
    for (method, target, headers), expected in [
        (("GET", "/data/empty", {"Range": "bytes=0-9"}), {"ActualObjectSize": "0", "RangeRequested": "bytes=0-9"}),
        (("GET", "/data/%3C%26%3E", {}), {"Code": "NoSuchKey", "Key": "<&>", "BucketName": "data"}),
        (("GET", "/data/%01", {}), {"Code": "NoSuchKey", "Key": None}),
        (("PUT", "/data/k", {"x-amz-copy-source": "data/source"}), {"Code": "NoSuchKey", "Key": "source"}),
        (("GET", "/missing", {}), {"Code": "NoSuchBucket", "BucketName": "missing"}),
        (("GET", "/data/k?uploadId=u", {}), {"Code": "NoSuchUpload", "UploadId": "u"}),
        (("GET", "/data/empty?partNumber=2", {}), {"PartNumberRequested": "2", "ActualPartCount": "1"}),
        (("PUT", "/data/empty", {"If-None-Match": "*"}), {"Condition": "If-None-Match"}),
        (("PUT", "/data/k", copy), {"Condition": "x-amz-copy-source-If-Match"}),
        (("GET", "/data?policy", {}), {"Code": "NotImplemented", "Resource": "/data"}),
    ]:
        response = gateway.request(method, target, headers=headers)
        document = ElementTree.fromstring(response.body)
        expected |= {"RequestId": response.headers["x-amz-request-id"], "HostId": response.headers["x-amz-id-2"]}
        assert {name: document.findtext(name) for name in expected} == expected
    assert b"<RequestId>" in dataclasses.replace(gateway, secret="wrong").request("GET", "/").body


def test_refusals_keep_their_cause(cluster, s3, bucket, proxy, tmp_path):
    (tmp_path / "disk").mkdir()
    cluster.cli("ns", "create", "disk", tmp_path / "disk")
    cluster.mount("fixed", f"s3://{Bucket(bucket.server).name}", proxy.endpoint, "--readonly")
    for code, name, key in [("AccessDenied", "fixed", "k"), ("InvalidArgument", "disk", ".goosefs-tmp-1")]:
        with fails(code):
            s3.put_object(Bucket=name, Key=key, Body=b"1")
    with proxy.refuse("PutObject", status=507, code="XMinioStorageFull"), fails("InsufficientStorage"):
        s3.put_object(**AT, Body=b"1")
    bucket.put("k", b"1")
    with proxy.refuse("GetObject"), fails("AccessDenied"):
        s3.get_object(**AT)
