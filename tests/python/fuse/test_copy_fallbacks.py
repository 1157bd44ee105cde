"""Appends and renames on a mount, where the store's copies are slow, are refused or would change the object."""

import concurrent.futures

import pytest

from conftest import eventually, get
from fuse.conftest import MIB, content
from networks.data import put_in_parts
from stores import copy_quirks

pytestmark = [pytest.mark.shared_cluster, pytest.mark.minio]


@pytest.mark.parametrize("length", [100, 6 * MIB])
def test_a_line_is_appended_to_an_object_in_a_tier(mount, bucket, proxy, length):
    base = content(length)
    bucket.put("log", base)
    copy_quirks.move_to_tier(proxy, "log")
    mount.sh("echo line >>log")
    assert bucket.get("log") == base + b"line\n"
    assert len(proxy.requests(where=lambda request: request.status == 400)) == 1


def test_an_append_does_not_store_a_header_that_the_store_adds(mount, bucket, proxy):
    bucket.put("log", b"one\n", ContentType="text/x-log")
    copy_quirks.add_headers(proxy, copy_quirks.COS_HEADERS)
    mount.sh("echo two >>log")
    head = bucket.head("log")
    assert bucket.get("log") == b"one\ntwo\n"
    assert head["ContentType"] == "text/x-log" and "ContentDisposition" not in head


@pytest.mark.parametrize("length", [100, MIB])
def test_a_line_is_appended_where_the_store_sends_the_object_instead_of_its_tags(mount, bucket, proxy, length):
    base = content(length)
    bucket.put("log", base)
    ignored = copy_quirks.ignore_tagging(proxy, bucket)
    mount.sh("echo line >>log")
    assert bucket.get("log") == base + b"line\n" and len(ignored.requests) == 1


def test_an_append_keeps_the_headers_of_an_object_without_an_etag(mount, bucket, proxy):
    etag = bucket.put("log", b"one\n", ContentType="text/x-log", Metadata={"origin": "etl"})["ETag"].strip('"')

    def hide_etag(_, forward):
        status, headers, body = forward()
        return status, [header for header in headers if etag not in header[1]], body

    copy_quirks.intercept(proxy, hide_etag)
    mount.sh("echo two >>log")
    head = bucket.head("log")
    assert bucket.get("log") == b"one\ntwo\n"
    assert head["ContentType"] == "text/x-log" and head["Metadata"] == {"origin": "etl"}


def test_appends_stop_trying_parts_that_the_store_has_refused(mount, bucket, proxy):
    base = content(6 * MIB)
    bucket.put("log", base)
    refusals = proxy.refuse("UploadPartCopy", status=400, code="InvalidArgument")
    mount.sh("echo one >>log; echo two >>log")
    assert bucket.get("log") == base + b"one\ntwo\n"
    assert len(refusals.requests) == 1 and not bucket.open_uploads()


@pytest.mark.parametrize("added", [10 * MIB, 35 * MIB], ids=["at the end", "midway"])
def test_an_append_passes_a_proxy_that_accepts_only_parts_of_the_usual_size(
    start_cluster, start_mount, bucket, proxy, tmp_path, added
):
    mount = start_mount(start_cluster(flags=["--attribute=fs.s3a.fast.upload.active.blocks=1"]))
    base = content(10 * MIB)
    tail = content(added, 1)
    bucket.put("log", base)
    (tmp_path / "tail").write_bytes(tail)
    refusals = proxy.respond("UploadPart", where=lambda request: request.request_bytes > 8 * MIB, status=413)
    mount.sh(f"cat {tmp_path}/tail >>log")
    assert refusals.requests and bucket.get("log") == base + tail
    bucket.delete("log")


def progress_checks(cluster):
    """Returns how often clients have asked the master whether their renames advance."""
    page = eventually(lambda: get(cluster.ports["web"], "/metrics/prometheus"))
    prefix = 'goosefs_master_request_seconds_count{method="ListTreeOperations"'
    return sum(int(line.split()[-1]) for line in page.splitlines() if line.startswith(prefix))


@pytest.mark.parametrize("source", ["d/a", pytest.param("d", marks=pytest.mark.full)])
def test_a_mount_waits_for_a_rename_whose_parts_advance(start_cluster, start_mount, bucket, proxy, source):
    data = content(41 * MIB)
    bucket.put("d/a", data)
    # With this part size, the object has a part of 40 MiB and a small one.
    cluster = start_cluster(flags=["--attribute=fs.s3a.multipart.size=5M"])
    mount = start_mount(cluster, options="goosefs.fuse.request.timeout=3s")
    checks = progress_checks(cluster)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        first = proxy.hold("UploadPartCopy", where=lambda request: request.query["partNumber"] == "1")
        second = proxy.hold("UploadPartCopy", where=lambda request: request.query["partNumber"] == "2", after=True)
        rename = pool.submit(mount.sh, f"mv {source} new")
        # The mount asks once in each timeout. Between its two questions, only a part ends.
        with first:
            with second:
                eventually(lambda: progress_checks(cluster) > checks, 60, "the first timeout")
            eventually(lambda: progress_checks(cluster) > checks + 1, 60, "the second timeout")
        rename.result()
    assert bucket.contents() == {"d/a".replace(source, "new"): data}


@pytest.mark.full
def test_a_target_with_the_same_bytes_is_not_taken_for_a_copy_that_failed(start_cluster, start_mount, bucket, proxy):
    data = content(copy_quirks.SMALL.length)
    put_in_parts(bucket, "first", data)
    put_in_parts(bucket, "a", data)
    tags = [{"Key": "keep", "Value": "me"}]
    bucket.client.put_object_tagging(Bucket=bucket.name, Key="a", Tagging={"TagSet": tags})
    mount = start_mount(start_cluster(flags=copy_quirks.SMALL.flags))
    mount.sh("mv first b")
    refused = proxy.respond("CompleteMultipartUpload", status=503)
    mount.sh("mv a b || true")
    assert refused.requests
    survivor = "a" if "a" in bucket.keys() else "b"
    assert bucket.client.get_object_tagging(Bucket=bucket.name, Key=survivor)["TagSet"] == tags
