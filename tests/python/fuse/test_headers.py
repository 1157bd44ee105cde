"""A change to a part of a file keeps the headers, tags, encryption and storage class of its object."""

import getpass

import pytest

from fuse.conftest import MIB
from package.staging import stage
from s3.gateway import Endpoint, local_port

pytestmark = [pytest.mark.shared_cluster, pytest.mark.minio]

METADATA = {"origin": "camera", "mtime": "1", "md5chksum": "old"}
PATCH = "printf x | dd of=f conv=notrunc status=none"
OWN_STORAGE = {
    "ServerSideEncryption": "aws:kms",
    "SSEKMSKeyId": "arn:aws:kms:test-key",
    "StorageClass": "REDUCED_REDUNDANCY",
}


def described(bucket):
    head = bucket.head("f")
    tags = bucket.client.get_object_tagging(Bucket=bucket.name, Key="f")["TagSet"]
    return head["ContentType"], list(head["Metadata"].values()), [tag["Value"] for tag in tags]


@pytest.mark.parametrize("change", [PATCH, "printf x >>f", "truncate -s -1 f"], ids=["patch", "append", "truncate"])
def test_a_partial_change_keeps_the_type_the_metadata_and_the_current_tags(mount, bucket, change):
    bucket.put("f", b"data", ContentType="text/csv", Metadata=METADATA, Tagging="state=raw")
    mount.sh(change)
    assert bucket.get("f") != b"data"
    assert described(bucket) == ("text/csv", ["camera"], ["raw"])
    tagging = {"TagSet": [{"Key": "state", "Value": "held"}]}
    bucket.client.put_object_tagging(Bucket=bucket.name, Key="f", Tagging=tagging)
    mount.sh(change)
    assert described(bucket) == ("text/csv", ["camera"], ["held"])
    mount.sh("echo new >f")
    assert described(bucket)[1:] == ([], [])


def storage(bucket):
    return {name: value for name, value in bucket.head("f").items() if name in OWN_STORAGE}


@pytest.mark.parametrize("size", [4, 9 * MIB], ids=["one request", "parts"])
def test_a_partial_change_keeps_the_objects_own_key_and_storage_class(mount, bucket, size):
    bucket.put("f", bytes(size), **OWN_STORAGE)
    for change in ["printf x >>f", PATCH, "truncate -s -1 f", "truncate -s +2 f"]:
        before = bucket.get("f")
        mount.sh(change)
        assert bucket.get("f") != before
        assert storage(bucket) == OWN_STORAGE, change
    mount.sh("echo new >f")
    assert storage(bucket) == {}


def test_a_change_of_metadata_through_the_gateway_keeps_the_objects_own_key(cluster, bucket):
    bucket.put("f", b"data", **OWN_STORAGE)
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
    s3.copy_object(Bucket="data", Key="f", CopySource="data/f", Metadata={"mtime": "2"}, MetadataDirective="REPLACE")
    head = bucket.head("f")
    assert list(head["Metadata"].values()) == ["2"]
    assert head["SSEKMSKeyId"] == OWN_STORAGE["SSEKMSKeyId"]


def test_an_append_from_python_keeps_the_same_headers(cluster, bucket):
    stage()
    from goosefs_io import GooseFileSystem

    bucket.put("f", b"data", ContentType="text/csv", Metadata=METADATA, Tagging="state=raw", **OWN_STORAGE)
    with GooseFileSystem(cluster.address).open("/data/f", "ab") as file:
        file.write(b"x")
    assert bucket.get("f") == b"datax"
    assert storage(bucket) == OWN_STORAGE
    assert described(bucket) == ("text/csv", ["camera"], ["raw"])


def test_store_requests_of_a_first_and_a_second_change(mount, bucket, proxy):
    def count(directory, change):
        proxy.clear()
        mount.sh(f"cd {directory}; {change}")
        return len(proxy.requests())

    counts = {}
    for name, change in {"patch": PATCH, "append": "printf x >>f"}.items():
        for directory, options in {name: {}, f"tagged-{name}": {"Tagging": "state=raw"}}.items():
            bucket.put(f"{directory}/f", b"data", **options)
            mount.sh(f"cat {directory}/f")
            counts[directory] = [count(directory, change), count(directory, change)]
    assert counts == {"patch": [4, 4], "tagged-patch": [5, 4], "append": [4, 4], "tagged-append": [5, 4]}
