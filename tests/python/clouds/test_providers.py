"""Namespaces over `cosn://`, `gs://` and `oss://`, against mocks."""

import concurrent.futures
import getpass
import io
import random
import subprocess

import pytest
from botocore.exceptions import ClientError
from goosefs import WriteType

from clouds.vendors import S3, Cos, Gcs, Oss
from conftest import eventually
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, local_port
from stores import conformance

LARGE = random.Random(0).randbytes(9 << 20)
both = pytest.mark.parametrize("vendor", [Gcs, Oss])


@pytest.fixture
def store(cluster, vendor):
    with vendor() as store:
        cluster.cli(*store.create_arguments("data"), "--wPolicy", "CACHE_THROUGH")
        yield store


@pytest.fixture(scope="module")
def s3(running):
    return Endpoint.create_key(running.cli, local_port(running), getpass.getuser()).client()


@pytest.mark.full
@both
def test_the_store_conforms(vendor):
    with vendor() as store:
        found = conformance.capabilities(f"{store.uri}scratch", *store.flags())
        assert ("conditionalDelete" in found) == (vendor is Gcs)
        assert not store.objects


@pytest.mark.parametrize("vendor", [Cos, Gcs, Oss])
def test_files_are_written_read_renamed_and_deleted(cluster, store):
    name = "a b+é(1)%"
    store.put(f"dir/{name}", b"outside")
    fs = cluster.client()
    assert fs.read_file(f"/data/dir/{name}") == b"outside"
    fs.write_file("/data/dir/large", LARGE, write_type=WriteType.CacheThrough)
    cluster.cli("fs", "mv", "/data/dir", "/data/moved")
    assert store.contents() == {f"moved/{name}": b"outside", "moved/large": LARGE}
    cluster.cli("fs", "rm", "-R", "/data/moved")
    assert not store.objects and not store.uploads
    assert not store.requests(where=lambda request: request.status == 400)


@both
def test_the_gateway_uploads_and_copies(store, s3):
    s3.upload_fileobj(io.BytesIO(LARGE), "data", "large", {"Metadata": {"note": "two  spaces"}})
    s3.copy_object(Bucket="data", Key="copy", CopySource="data/large", IfNoneMatch="*")
    assert store.objects["copy"].metadata[f"{store.prefix}meta-note"] == "two  spaces"
    s3.copy({"Bucket": "data", "Key": "large"}, "data", "parts")
    assert store.contents() == dict.fromkeys(["large", "copy", "parts"], LARGE)


@both
def test_a_mount_appends(cluster, store):
    if reason := why_unavailable():
        pytest.skip(reason)
    store.put("small", b"one\n")
    store.put("large", LARGE)
    with Mount(cluster) as mount:
        subprocess.run(["sh", "-ec", 'cd "$0"; echo two >>small; echo two >>large', mount.path], check=True)
        eventually(lambda: store.contents() == {"small": b"one\ntwo\n", "large": LARGE + b"two\n"})


@pytest.mark.parametrize(("vendor", "exists"), [(Gcs, False), (Gcs, True), (Oss, False)])
def test_a_conditional_put_keeps_a_racing_write(store, s3, exists):
    condition = {"IfMatch": store.put("key", b"old").etag} if exists else {"IfNoneMatch": "*"}
    with concurrent.futures.ThreadPoolExecutor() as pool, store.hold("PutObject", "key") as held:
        put = pool.submit(s3.put_object, Bucket="data", Key="key", Body=b"ours", **condition)
        held.wait()
        store.put("key", b"theirs")
    with pytest.raises(ClientError, match="PreconditionFailed"):
        put.result()
    assert store.contents() == {"key": b"theirs"}


@pytest.mark.parametrize("vendor", [Gcs])
def test_a_delete_keeps_a_racing_write(cluster, store):
    store.put("dir/key", b"old")
    with store.hold("DeleteObject", "dir/key") as held:
        delete = cluster.spawn("fs", "rm", "-R", "/data/dir")
        held.wait()
        store.put("dir/key", b"theirs")
    delete.communicate(timeout=60)
    assert store.contents() == {"dir/key": b"theirs"}


@pytest.mark.parametrize("vendor", [Gcs])
def test_tags_never_reach_a_store_without_them(store, s3):
    store.put("key", b"content")
    tags = [{"Key": "a", "Value": "b"}]
    s3.put_object_tagging(Bucket="data", Key="key", Tagging={"TagSet": tags})
    with pytest.raises(ClientError, match="tags"):
        s3.put_object(Bucket="data", Key="key", Body=b"tagged", Tagging="a=b")
    assert not store.requests(where=lambda request: request.method == "PUT")
    assert s3.get_object_tagging(Bucket="data", Key="key")["TagSet"] == tags


@pytest.mark.parametrize("vendor", [Oss])
def test_an_object_that_a_bulk_delete_omits_fails_the_delete(cluster, store):
    for name in ["a", "b", "locked"]:
        store.put(f"dir/{name}", b"content")
    store.locked = {"dir/locked"}
    assert "FileImmutable" in cluster.run("fs", "rm", "-R", "/data/dir").stderr
    assert list(store.contents()) == ["dir/locked"]


@pytest.mark.parametrize("vendor", [Oss])
def test_a_symbolic_link_reads_as_its_target_also_after_a_rename(cluster, store, s3):
    store.put("dir/target", b"the target's content")
    store.link("dir/link", "dir/target")
    assert [entry["Size"] for entry in s3.list_objects_v2(Bucket="data")["Contents"]] == [20, 20]
    assert cluster.client().read_file("/data/dir/link") == b"the target's content"
    cluster.cli("fs", "mv", "/data/dir", "/data/moved")
    assert store.contents() == dict.fromkeys(["moved/link", "moved/target"], b"the target's content")
    store.link("moved/dangling", "missing")
    cluster.cli("fs", "rm", "-R", "-U", "/data/moved")
    assert not store.objects


@pytest.mark.parametrize("vendor", [Cos])
def test_an_appendable_object_is_renamed_copied_and_appended_to(cluster, store, s3):
    for key in ["app.log", "large.log"]:
        store.put(key, LARGE, {"x-cos-object-type": "appendable", "x-cos-meta-note": "kept"})
    copies = store.refuse(where=lambda request: "x-cos-copy-source" in request.headers, status=409, code="Conflict")
    s3.copy_object(Bucket="data", Key="copy.log", CopySource="data/app.log")
    cluster.cli("fs", "mv", "/data/app.log", "/data/old.log")
    assert store.contents() == dict.fromkeys(["copy.log", "large.log", "old.log"], LARGE)
    assert store.objects["old.log"].metadata["x-cos-meta-note"] == "kept"
    if reason := why_unavailable():
        pytest.skip(reason)
    with Mount(cluster) as mount:
        subprocess.run(["sh", "-ec", 'echo two >>"$0"', mount / "large.log"], check=True)
        eventually(lambda: store.objects["large.log"].data == LARGE + b"two\n")
    assert not copies.requests


@pytest.mark.parametrize("vendor", [Cos])
def test_an_object_is_renamed_although_cos_refuses_its_class(cluster, store):
    name = "x-cos-storage-class"
    store.put("a", b"data", {name: "INTELLIGENT_TIERING"})
    store.refuse(where=lambda request: name in request.headers, status=400, code="NotSupportedStorageClass")
    cluster.cli("fs", "mv", "/data/a", "/data/b")
    assert store.contents() == {"b": b"data"}


@pytest.mark.parametrize(
    ("vendor", "classes"),
    [
        (Cos, {"MAZ_STANDARD": "STANDARD", "MAZ_STANDARD_IA": "STANDARD_IA", "ARCHIVE": "GLACIER"}),
        (Oss, {"Standard": "STANDARD", "IA": "STANDARD_IA", "Archive": "GLACIER", "ColdArchive": "DEEP_ARCHIVE"}),
        (Gcs, {"REGIONAL": "STANDARD", "NEARLINE": "STANDARD_IA", "COLDLINE": "GLACIER_IR", "ARCHIVE": "GLACIER_IR"}),
    ],
)
def test_the_gateway_lists_the_storage_classes_of_s3(store, s3, classes):
    for name in classes:
        store.put(name, b"x").listed["StorageClass"] = name
    assert {entry["Key"]: entry["StorageClass"] for entry in s3.list_objects_v2(Bucket="data")["Contents"]} == classes


@pytest.mark.parametrize(("vendor", "option"), [(Gcs, "fs.gs.project.id=p"), (Cos, "fs.cosn.delete_thread_pool=8")])
def test_a_connector_option_without_effect_is_accepted(cluster, vendor, option):
    with vendor() as store:
        store.put("key", b"content")
        cluster.cli(*store.create_arguments("data"), "--attribute", option)
        assert cluster.cli("fs", "cat", "/data/key") == "content"


def test_cos_gets_a_signed_session_token(cluster):
    with Cos() as store:
        store.put("key", b"content")
        cluster.cli(*store.create_arguments("data"), "--secret", "fs.cosn.userinfo.sessionToken=a+b/c=")
        assert cluster.cli("fs", "cat", "/data/key") == "content"
        assert {request.headers["x-cos-security-token"] for request in store.requests()} == {"a+b/c="}


@pytest.mark.parametrize("vendor", [S3])
def test_no_key_is_left_if_only_recursive_listings_are_out_of_order(cluster, store):
    store.in_order = lambda keys, query: sorted(keys, key=str if "delimiter" in query else lambda key: key.split("/"))
    for name in ["train-v2/0.jpg", "train.csv", *(f"train/{number:04}.jpg" for number in range(1001))]:
        store.put(f"d/{name}", b"x")
    cluster.cli("fs", "rm", "-R", "-U", "/data/d")
    assert not store.objects
