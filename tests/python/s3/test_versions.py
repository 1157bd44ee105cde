"""Buckets behave as if they never had versioning."""

import hashlib

import pytest

from s3.gateway import MIB, Upload, fails, read

pytestmark = pytest.mark.shared_cluster

AT = {"Bucket": "data", "Key": "k"}
ATTRIBUTES = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]


def test_clean_up_code_empties_a_bucket_by_version(s3, bucket):
    keys = ["a b+é", "d/1", "d/2", "e/f/g", "k"]
    bucket.put_many(dict.fromkeys(keys, b"1"))
    assert "Status" not in s3.get_bucket_versioning(Bucket="data")
    with fails("ObjectLockConfigurationNotFoundError"):
        s3.get_object_lock_configuration(Bucket="data")
    pages = s3.get_paginator("list_object_versions").paginate
    grouped = pages(Bucket="data", Delimiter="/", PaginationConfig={"PageSize": 1}).build_full_result()
    assert [it["Prefix"] for it in grouped["CommonPrefixes"]] == ["d/", "e/"] and len(grouped["Versions"]) == 2
    assert read(s3, "k", VersionId="null") == b"1"
    s3.delete_object(**AT, VersionId="null")
    seen = []
    for page in pages(Bucket="data", PaginationConfig={"PageSize": 2}):
        objects = [{"Key": it["Key"], "VersionId": it["VersionId"]} for it in page["Versions"] if it["IsLatest"]]
        seen += s3.delete_objects(Bucket="data", Delete={"Objects": objects}, BypassGovernanceRetention=True)["Deleted"]
    assert seen == [{"Key": key, "VersionId": "null"} for key in keys[:-1]]
    assert bucket.keys() == []


def test_other_versions_and_missing_buckets_are_errors(s3, bucket):
    bucket.put("k", b"1")
    for call in [s3.get_object, s3.delete_object]:
        with fails("InvalidArgument"):
            call(**AT, VersionId="1")
    for markers in [{"VersionIdMarker": "null"}, {"KeyMarker": "k", "VersionIdMarker": "1"}]:
        with fails("InvalidArgument"):
            s3.list_object_versions(Bucket="data", **markers)
    response = s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": "k", "VersionId": "1"}]})
    assert (response["Errors"][0]["Code"], bucket.keys()) == ("InvalidArgument", ["k"])
    for call in [s3.get_bucket_versioning, s3.list_object_versions, s3.get_object_lock_configuration]:
        with fails("NoSuchBucket"):
            call(Bucket="missing")


def test_object_attributes(s3, bucket):
    with fails("NoSuchKey"):
        s3.get_object_attributes(**AT, ObjectAttributes=ATTRIBUTES)
    checksum = s3.put_object(**AT, Body=b"hello")["ChecksumCRC32"]
    found = s3.get_object_attributes(**AT, ObjectAttributes=ATTRIBUTES, VersionId="null")
    assert {name: found[name] for name in found if name != "ResponseMetadata"} == {
        "ETag": hashlib.md5(b"hello").hexdigest(),
        "Checksum": {"ChecksumCRC32": checksum, "ChecksumType": "FULL_OBJECT"},
        "ObjectSize": 5,
        "StorageClass": "STANDARD",
        "LastModified": s3.head_object(**AT)["LastModified"],
    }
    Upload(s3, "k").put(1, bytes(5 * MIB)).put(2, b"end").complete()
    found = s3.get_object_attributes(**AT, ObjectAttributes=["ObjectSize"])
    assert found["ObjectSize"] == 5 * MIB + 3 and "ETag" not in found
    with fails("InvalidArgument"):
        s3.get_object_attributes(**AT, ObjectAttributes=["Colour"])
