"""Appends and changes in place keep their bytes on stores that differ from Amazon S3."""

import sys

import pytest

from fuse.conftest import MIB, content
from stores import quirks

pytestmark = pytest.mark.shared_cluster


@pytest.fixture
def append(tmp_path):
    def append(mount, data):
        (tmp_path / "tail").write_bytes(data)
        mount.sh(f"dd if={tmp_path}/tail of=log bs=1M oflag=append conv=notrunc status=none")

    return append


@pytest.mark.minio
def test_appends_and_sqlite_work_where_etags_must_be_unquoted(cluster, mount, bucket, proxy, tmp_path):
    refusals = quirks.match_only_unquoted_etags(proxy)
    mount.sh("echo one >>log; echo two >>log; echo three >>log")
    assert bucket.get("log") == b"one\ntwo\nthree\n"
    assert len(refusals.requests) == 1
    script = tmp_path / "script.py"
    script.write_text(
        "import sqlite3\nsqlite3.connect('db').executescript(\"create table t(a); insert into t values('a row')\")"
    )
    mount.sh(f"{sys.executable} {script}")
    assert b"a row" in bucket.get("db")
    assert all(quirks.is_conditional(request) for request in proxy.requests("PutObject", "log"))
    quirks.wait_until_recorded(cluster, "unquoted-etags")


@pytest.mark.minio
@pytest.mark.parametrize(("length", "copies"), [(6 * MIB, 1), (80 * MIB + 1, 2)])
def test_an_append_has_equal_parts(start_cluster, start_mount, bucket, proxy, append, length, copies):
    base = content(length)
    tail = content(7 * MIB, 1)
    bucket.put("log", base)
    flags = ["--attribute", "fs.s3a.multipart.size=5M"] if copies > 1 else []
    refusals = quirks.require_equal_parts(proxy)
    append(start_mount(start_cluster(flags=flags)), tail)
    assert bucket.get("log") == base + tail
    assert len(proxy.requests("UploadPartCopy")) >= copies and not refusals.requests
    bucket.delete("log")


def test_an_append_is_sent_whole_where_parts_cannot_be_copied(cluster, mount, bucket, proxy, append):
    base = content(6 * MIB)
    bucket.put("log", base)
    refusals = quirks.refuse_part_copies(proxy)
    append(mount, b"one")
    append(mount, b"two")
    assert bucket.get("log") == base + b"onetwo"
    assert len(refusals.requests) == 1 and not bucket.open_uploads()
    quirks.wait_until_recorded(cluster, "no-part-copy")


@pytest.mark.parametrize("length", [0, 6 * MIB], ids=["new", "appended"])
def test_a_mount_sends_its_bytes_again_after_a_conflict(mount, bucket, proxy, append, length):
    base = content(length)
    tail = content(9 * MIB, 1)
    if base:
        bucket.put("log", base)
    conflicts = quirks.conflict_once(proxy)
    append(mount, tail)
    assert bucket.get("log") == base + tail
    assert len(conflicts.requests) == 1


@pytest.mark.moto
def test_an_append_with_a_lost_response_is_applied_once(mount, bucket, proxy, append):
    base = content(6 * MIB)
    quirks.use_opaque_etags(proxy)
    bucket.put("log", base)
    lost = proxy.refuse("CompleteMultipartUpload", status=500, code="InternalError", times=1, after=True)
    append(mount, b"line")
    assert lost.requests and bucket.get("log") == base + b"line"
    assert len(proxy.requests("CreateMultipartUpload")) == 1
    assert proxy.requests("GetObject")[-1].response_bytes == len(b"line")
