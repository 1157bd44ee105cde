"""Renames and gateway copies of large objects succeed, and keep everything, wherever one CopyObject would."""

import pytest
from botocore.exceptions import ClientError

from conftest import eventually
from networks.data import content, put_in_parts
from stores import copy_quirks, quirks
from stores.copy_quirks import MIB, SCALES, SMALL, THRESHOLD

pytestmark = [pytest.mark.shared_cluster, pytest.mark.minio]


class Copier:
    """Copies objects of `scale` in a cluster, by a rename or through the gateway."""

    def __init__(self, cluster, gateway, bucket, scale):
        self.cluster = cluster
        self.gateway = gateway
        self.bucket = bucket
        self.scale = scale
        self.data = content(scale.length)
        put_in_parts(bucket, "a", self.data)

    def copy(self, way, source, target):
        if way == "rename":
            self.cluster.cli("fs", "mv", f"/data/{source}", f"/data/{target}")
        else:
            self.gateway.client().copy_object(Bucket="data", Key=target, CopySource=f"data/{source}")
        assert self.bucket.get(target) == self.data
        assert (source in self.bucket.keys()) == (way != "rename")
        assert self.bucket.open_uploads() == []


@pytest.fixture
def start_copier(start_cluster, connect, bucket):
    def start(scale, *flags):
        cluster = start_cluster(flags=[*scale.flags, *flags])
        return Copier(cluster, connect(cluster), bucket, scale)

    yield start
    for key in bucket.keys():
        bucket.delete(key)


@pytest.fixture(params=SCALES)
def copier(request, start_copier):
    return start_copier(request.param)


both_ways = pytest.mark.parametrize("way", ["rename", "gateway"])


def count(proxy, operation):
    return len(proxy.requests(operation))


def downloads(proxy):
    return proxy.requests("GetObject", where=lambda request: "annotation" not in request.query)


@both_ways
def test_an_untagged_object_is_copied_although_its_tag_set_is_missing(copier, proxy, way):
    missing = copy_quirks.lack_tag_sets(proxy)
    copier.copy(way, "a", "b")
    assert len(missing.requests) == 1 and count(proxy, "UploadPartCopy") == copier.scale.parts
    assert copier.gateway.client().get_object_tagging(Bucket="data", Key="b")["TagSet"] == []


@both_ways
def test_a_store_that_sends_the_object_instead_of_its_tags_is_asked_once(copier, bucket, proxy, way):
    ignored = copy_quirks.ignore_tagging(proxy, bucket)
    copier.copy(way, "a", "b")
    assert len(ignored.requests) == count(proxy, "CopyObject") == 1


@both_ways
def test_refused_parts_give_way_to_one_request_and_are_not_tried_again(copier, proxy, way):
    proxy.refuse("UploadPartCopy", status=400, code="InvalidArgument")
    copier.copy(way, "a", "b")
    put_in_parts(copier.bucket, "c", copier.data)
    copier.copy(way, "c", "d")
    assert count(proxy, "CreateMultipartUpload") == 1 and count(proxy, "CopyObject") == 2
    assert not quirks.recorded(copier.cluster)


def test_neither_a_denial_nor_the_failure_of_both_forms_is_remembered(start_copier, proxy):
    copier = start_copier(SMALL)
    with proxy.refuse(("UploadPartCopy", "CopyObject"), status=400, code="InvalidArgument"):
        assert copier.cluster.run("fs", "mv", "/data/a", "/data/b").returncode == 1
    with proxy.refuse("UploadPartCopy"):
        copier.copy("rename", "a", "b")
    put_in_parts(copier.bucket, "c", copier.data)
    copier.copy("rename", "c", "d")
    assert count(proxy, "CreateMultipartUpload") == 3 and count(proxy, "CompleteMultipartUpload") == 1


def test_a_failure_that_one_request_would_not_avoid_is_final(start_copier, bucket, proxy):
    copier = start_copier(SMALL)
    for operation, status, code in [
        ("GetObjectTagging", 404, "NoSuchKey"),
        ("UploadPartCopy", 404, "NoSuchKey"),
        ("UploadPartCopy", 412, "PreconditionFailed"),
        ("UploadPartCopy", 409, "Conflict"),
        ("UploadPartCopy", 403, "InvalidObjectState"),
        ("UploadPartCopy", 400, "ObjectLocked"),
        ("UploadPartCopy", 400, "QuotaExceeded"),
        ("CompleteMultipartUpload", 400, "InvalidRequest"),
    ]:
        with proxy.refuse(operation, status=status, code=code):
            assert copier.cluster.run("fs", "mv", "/data/a", "/data/b").returncode == 1, code
        assert count(proxy, "CopyObject") == 0, code
    assert bucket.keys() == ["a"]


def test_a_conditional_copy_keeps_its_condition_where_parts_are_refused(gateway, bucket, proxy):
    bucket.put("a", b"ours")
    proxy.refuse("UploadPartCopy", status=400, code="InvalidArgument")
    response = gateway.request("PUT", "/data/b", headers={"x-amz-copy-source": "data/a", "If-None-Match": "*"})
    assert response.code is None and bucket.get("b") == b"ours"
    assert count(proxy, "CopyObject") == 0 and proxy.requests("PutObject", "b", quirks.is_conditional)


@pytest.mark.parametrize(("limit", "status"), [(1, 429), (2, 503)])
def test_a_throttled_copy_sends_fewer_parts_at_a_time(copier, proxy, limit, status):
    copy_quirks.limit_copies(proxy, limit, status, arrivals=copier.scale.parts)
    copier.copy("rename", "a", "b")
    refused = proxy.requests("UploadPartCopy", where=lambda request: request.status == status)
    assert len(refused) == copier.scale.parts - limit
    assert count(proxy, "CreateMultipartUpload") == count(proxy, "CompleteMultipartUpload") == 1


@pytest.mark.parametrize(("way", "is_denied"), [("rename", False), ("rename", True), ("gateway", False)])
def test_annotations_survive(copier, proxy, way, is_denied):
    annotated = {"a"}
    copy_quirks.keep_annotations(proxy, annotated, is_denied=is_denied)
    copier.copy(way, "a", "b")
    assert "b" in annotated and len(proxy.requests(where=lambda request: "annotation" in request.query)) == 1


def test_an_object_without_annotations_is_copied_in_parts(start_copier, proxy):
    copy_quirks.keep_annotations(proxy, set())
    start_copier(SMALL).copy("rename", "a", "b")
    assert count(proxy, "UploadPartCopy") == SMALL.parts


def test_an_object_too_large_to_keep_its_annotations_is_not_renamed(cluster, bucket, proxy):
    bucket.put("a", b"data")
    copy_quirks.keep_annotations(proxy, {"a"})
    copy_quirks.exaggerate_length(proxy, "a", 4, 6 << 30)
    proxy.refuse("UploadPartCopy")
    assert "its annotations" in cluster.run("fs", "mv", "/data/a", "/data/b").stderr
    assert bucket.keys() == ["a"] and not proxy.requests(("CreateMultipartUpload", "CopyObject"))


@pytest.mark.own_cluster
def test_a_large_object_is_renamed_with_one_warning_if_its_annotations_cannot_be_listed(cluster, bucket, proxy):
    def complete(request):
        etag = bucket.put(request.key, b"data")["ETag"]
        return 200, [], f"<CompleteMultipartUploadResult><ETag>{etag}</ETag></CompleteMultipartUploadResult>".encode()

    bucket.put("a", b"data")
    copy_quirks.keep_annotations(proxy, set(), is_denied=True)
    copy_quirks.exaggerate_length(proxy, "[abc]", 4, 6 << 30)
    proxy.respond("UploadPartCopy", body=b'<CopyPartResult><ETag>"part"</ETag></CopyPartResult>')
    proxy.compute("CompleteMultipartUpload", complete)
    cluster.cli("fs", "mv", "/data/a", "/data/b")
    cluster.cli("fs", "mv", "/data/b", "/data/c")
    assert bucket.keys() == ["c"] and count(proxy, "UploadPartCopy") == 2 * 96 and count(proxy, "CopyObject") == 0
    assert cluster.output().count("s3:ListObjectAnnotations") == 1
    eventually(lambda: "s3:ListObjectAnnotations" in cluster.cli("fsadmin", "doctor", "capabilities"))


@pytest.mark.parametrize("length", [MIB, SMALL.length])
def test_a_renamed_standard_object_does_not_get_the_buckets_default_class(start_copier, proxy, length):
    copy_quirks.add_headers(proxy, {"Server": "AmazonS3"})
    proxy.refuse(where=lambda request: "annotation" in request.query, status=501, code="NotImplemented")
    start_copier(copy_quirks.Scale(length, 0, SMALL.flags)).copy("rename", "a", "b")
    (request,) = proxy.requests(("CopyObject", "CreateMultipartUpload"))
    assert request.headers["x-amz-storage-class"] == "STANDARD"


@pytest.mark.parametrize("encryption", [{}, {"ServerSideEncryption": "AES256"}], ids=["plain", "encrypted"])
def test_ceph_copies_with_one_request_unless_the_object_is_encrypted(cluster, bucket, proxy, encryption):
    put_in_parts(bucket, "a", b"data", **encryption)
    copy_quirks.add_headers(proxy, copy_quirks.CEPH_HEADERS)
    copy_quirks.exaggerate_length(proxy, "[ab]", 4, 4 << 30)
    parts = proxy.refuse("UploadPartCopy")
    cluster.cli("fs", "mv", "/data/a", "/data/b")
    assert bucket.contents() == {"b": b"data"} and bool(parts.requests) == bool(encryption)


@pytest.mark.parametrize(("threshold", "parts"), [(SMALL.length, 2), (SMALL.length + 1, 0)])
def test_the_threshold_decides_from_which_size_copies_use_parts(start_copier, proxy, threshold, parts):
    copy_quirks.add_headers(proxy, copy_quirks.CEPH_HEADERS)
    scale = copy_quirks.Scale(SMALL.length, parts, [f"--attribute={THRESHOLD}={threshold}"])
    start_copier(scale).copy("rename", "a", "b")
    assert count(proxy, "UploadPartCopy") == parts and count(proxy, "CopyObject") == (parts == 0)


@both_ways
def test_a_header_that_the_store_adds_to_its_responses_is_not_stored(copier, bucket, proxy, way):
    copy_quirks.add_headers(proxy, copy_quirks.COS_HEADERS)
    copier.copy(way, "a", "b")
    assert "ContentDisposition" not in bucket.head("b") and count(proxy, "CopyObject") == 1


def test_a_completion_whose_response_is_lost_costs_no_download(copier, proxy):
    lost = proxy.respond("CompleteMultipartUpload", status=504, times=1, after=True)
    copier.copy("rename", "a", "b")
    assert lost.requests and downloads(proxy) == []


@pytest.mark.parametrize("length", [MIB, SMALL.length])
def test_an_object_in_a_tier_is_renamed(start_copier, bucket, proxy, length):
    copy_quirks.move_to_tier(proxy, "a")
    start_copier(copy_quirks.Scale(length, 0, SMALL.flags)).copy("rename", "a", "b")
    assert len(proxy.requests(where=lambda request: request.status == 400)) == 1


def test_a_configured_storage_class_is_never_dropped(start_cluster, connect, bucket, proxy):
    bucket.put("a", b"data")
    copy_quirks.move_to_tier(proxy, "a")
    cluster = start_cluster(flags=["--attribute=fs.s3a.create.storage.class=warm-tier"])
    assert "InvalidStorageClass" in cluster.run("fs", "mv", "/data/a", "/data/b").stderr
    with pytest.raises(ClientError, match="InvalidStorageClass"):
        connect(cluster).client().put_object(Bucket="data", Key="b", Body=b"new")
    assert bucket.keys() == ["a"]
