"""Storage classes, KMS key ids, and the parts of multipart objects."""

import io
import os

import pytest
from boto3.s3.transfer import TransferConfig

from conftest import eventually
from s3.gateway import MIB, Upload, fails, read
from s3.test_encryption import ALGORITHM, KMS, attributes

pytestmark = pytest.mark.shared_cluster
AT = {"Bucket": "data", "Key": "k"}


def classes(objects):
    return {it["Key"]: it["StorageClass"] for it in objects}


def parts(s3, **arguments):
    return s3.get_object_attributes(**AT, ObjectAttributes=["ObjectParts"], **arguments).get("ObjectParts")


@pytest.mark.moto
def test_objects_show_the_storage_class_of_the_store(start_cluster, connect, bucket):
    expected = {"d/cold one": "GLACIER", "d/warm": "STANDARD", "k": "STANDARD_IA"}
    for key, name in expected.items():
        bucket.put(f"p/{key}", b"1", StorageClass=name)
    s3 = connect(start_cluster(prefix="p", flags=["--readonly"])).client()
    assert s3.head_object(**AT)["StorageClass"] == s3.get_object(**AT)["StorageClass"] == "STANDARD_IA"
    assert s3.get_object_attributes(**AT, ObjectAttributes=["StorageClass"])["StorageClass"] == "STANDARD_IA"
    assert classes(s3.list_objects_v2(Bucket="data")["Contents"]) == expected
    assert "StorageClass" not in s3.head_object(Bucket="data", Key="d/warm")
    # As after a lifecycle transition, the ETags stay the same.
    for key, name in [("d/warm", "DEEP_ARCHIVE"), ("k", "STANDARD")]:
        bucket.put(f"p/{key}", b"1", StorageClass=name)
        expected[key] = name
    assert classes(s3.list_object_versions(Bucket="data")["Versions"]) == expected


@pytest.mark.moto
def test_a_restore_in_the_store_is_seen_at_once(s3, bucket):
    bucket.put("k", b"1", StorageClass="GLACIER")
    head = s3.head_object(**AT)
    assert head["StorageClass"] == "GLACIER" and "Restore" not in head
    bucket.server.client.restore_object(Bucket=bucket.name, Key="k", RestoreRequest={"Days": 1})
    eventually(lambda: '"false"' in bucket.head("k")["Restore"], what="the restore")
    assert s3.head_object(**AT)["Restore"] == bucket.head("k")["Restore"]
    assert read(s3, "k") == b"1"


@pytest.mark.minio
def test_the_namespaces_own_kms_key_and_storage_class_are_accepted(start_cluster, connect, bucket):
    own = KMS | {"SSEKMSKeyId": "test-key", "StorageClass": "REDUCED_REDUNDANCY"}
    properties = ["fs.s3a.encryption.key=test-key", "fs.s3a.create.storage.class=reduced_redundancy"]
    cluster = start_cluster(flags=attributes(f"{ALGORITHM}=SSE-KMS", *properties))
    cluster.cli("fs", "chmod", "777", "/data")
    s3 = connect(cluster, "ann").client()
    assert s3.put_object(**AT, Body=b"1", **own)["SSEKMSKeyId"] == "test-key"
    s3.copy_object(Bucket="data", Key="copy", CopySource=AT, **own)
    Upload(s3, "parts", **own).put(1, b"1").complete()
    keys = ["copy", "k", "parts"]
    assert [bucket.head(key)["SSEKMSKeyId"] for key in keys] == ["arn:aws:kms:test-key"] * 3
    assert classes(s3.list_objects(Bucket="data")["Contents"]) == dict.fromkeys(keys, "REDUCED_REDUNDANCY")
    for other in [{"SSEKMSKeyId": "another"}, {"StorageClass": "GLACIER"}]:
        with fails("NotImplemented") as failure:
            s3.put_object(**AT, Body=b"2", **own | other)
        assert "test-key" not in str(failure.value)
    with fails("InvalidArgument"):
        s3.put_object(**AT, Body=b"2", SSEKMSKeyId="test-key")
    assert bucket.get("k") == b"1"


@pytest.mark.minio
def test_object_parts_are_those_of_minio(s3, bucket):
    minio = bucket.server.client
    direct = {"Bucket": bucket.name, "Key": "direct"}
    data = os.urandom(10 * MIB + 3)
    options = {"Config": TransferConfig(MIB, 1, 5 * MIB), "ExtraArgs": {"ChecksumAlgorithm": "SHA256"}}
    minio.upload_fileobj(io.BytesIO(data), **direct, **options)
    s3.upload_fileobj(io.BytesIO(data), **AT, **options)
    for page in [{"MaxParts": 1000}, {"MaxParts": 1, "PartNumberMarker": 1}, {"MaxParts": 1, "PartNumberMarker": 2}]:
        expected = minio.get_object_attributes(**direct, ObjectAttributes=["ObjectParts"], **page)["ObjectParts"]
        assert parts(s3, **page) == expected
    assert b"".join(read(s3, "k", PartNumber=number) for number in [1, 2, 3]) == data
    head = s3.head_object(**AT, PartNumber=3)
    assert (head["PartsCount"], head["ContentLength"]) == (3, 3)
    with fails("InvalidPartNumber"):
        read(s3, "k", PartNumber=4)


def test_parts_are_renumbered_and_end_with_their_generation(s3):
    Upload(s3, "k").put(2, bytes(5 * MIB)).put(7, b"").complete()
    assert parts(s3)["Parts"] == [{"PartNumber": 1, "Size": 5 * MIB}, {"PartNumber": 2, "Size": 0}]
    assert read(s3, "k", PartNumber=2) == b""
    s3.put_object(**AT, Body=b"whole")
    assert parts(s3) is None and read(s3, "k", PartNumber=1) == b"whole"
