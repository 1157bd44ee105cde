"""Every test runs against each real server, and checks the result with direct requests to it."""

import contextlib
import gzip
import os
import random
import shutil
import sqlite3

import botocore.exceptions
import pytest

from freshness.lake import Lake
from freshness.support import keys, known, start_sync
from freshness.test_mixed import Workload
from s3.gateway import MIB, Upload, fails, listed, read
from stores import conformance

pytestmark = pytest.mark.full

# These servers ignore the condition on the target of a copy.
FAILING_CHECKS = {"minio": ["copying_a_version"], "ceph": ["copying_a_version"]}


def tags(s3, key):
    return {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket="data", Key=key)["TagSet"]}


def test_the_server_passes_the_conformance_suite(server, store, bucket):
    failing = FAILING_CHECKS.get(server.kind, [])
    assert "exclusiveCreate" in conformance.capabilities(f"{store.uri}/scratch", *store.flags, failing=failing)
    assert bucket.keys() == []


def test_an_outside_writer_loses_nothing(cluster, bucket, s3, start_mount):
    Workload(Lake(cluster, bucket, s3), start_mount, seed=0).run(["default", "1s"], steps=50)


def test_appends_reach_the_server(bucket, mount):
    rng = random.Random(0)
    expected = b""
    for size in [4, 4, 6 * MIB, 7 * MIB, 4, 4]:
        data = rng.randbytes(size)
        with open(mount / "log", "ab") as log:
            log.write(data)
        expected += data
        assert bucket.get("log") == expected
    (mount / "log").rename(mount / "log.1")
    assert bucket.contents() == {"log.1": expected}


def test_sqlite_commits_reach_the_server(bucket, mount, tmp_path):
    for number in range(3):
        with contextlib.closing(sqlite3.connect(mount / "runs.db")) as database, database:
            database.execute("CREATE TABLE IF NOT EXISTS runs (number)")
            database.execute("INSERT INTO runs VALUES (?)", [number])
    (tmp_path / "copy.db").write_bytes(bucket.get("runs.db"))
    with contextlib.closing(sqlite3.connect(tmp_path / "copy.db")) as database:
        assert database.execute("SELECT number FROM runs").fetchall() == [(0,), (1,), (2,)]
    assert bucket.keys() == ["runs.db"]


def test_the_gateway_enforces_conditions(bucket, s3):
    at = {"Bucket": "data", "Key": "pointer"}
    first = s3.put_object(**at, Body=b"1", IfNoneMatch="*")["ETag"]
    s3.put_object(**at, Body=b"2", IfMatch=first)
    for condition in [{"IfNoneMatch": "*"}, {"IfMatch": first}]:
        with fails("PreconditionFailed"):
            s3.put_object(**at, Body=b"3", **condition)
    assert bucket.contents() == {"pointer": b"2"}


def test_a_large_upload_is_copied_and_renamed(cluster, bucket, s3):
    content = random.Random(0).randbytes(66 * MIB)
    Upload(s3, "model", Metadata={"step": "7"}).put(1, content[: 33 * MIB]).put(2, content[33 * MIB :]).complete()
    s3.copy_object(Bucket="data", Key="copy", CopySource="data/model")
    cluster.cli("fs", "mv", "/data/model", "/data/best")
    assert bucket.contents() == {"best": content, "copy": content}
    assert bucket.client.get_object(Bucket=bucket.name, Key="best")["Metadata"]["step"] == "7"
    assert read(s3, "best", Range="bytes=-9") == content[-9:]


@pytest.mark.parametrize("size", [1000, 9 * MIB])
def test_a_gzip_file_with_a_textual_type_survives_copies_renames_and_appends(bucket, s3, mount, size):
    content = gzip.compress(b"a" * size, compresslevel=0)
    bucket.put("rows.csv.gz", content, ContentType="text/csv")
    s3.put_object_tagging(Bucket="data", Key="rows.csv.gz", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    s3.copy_object(Bucket="data", Key="copy", CopySource="data/rows.csv.gz")
    s3.copy_object(Bucket="data", Key="longer", CopySource="data/rows.csv.gz")
    (mount / "rows.csv.gz").rename(mount / "moved")
    with open(mount / "longer", "ab") as file:
        file.write(b"x")
    assert bucket.contents() == {"copy": content, "longer": content + b"x", "moved": content}
    assert bucket.client.get_object(Bucket=bucket.name, Key="moved")["ContentType"] == "text/csv"
    assert tags(s3, "moved") == {"team": "a"}


def test_large_writes_appends_and_copies_have_their_tags(s3, mount):
    s3.put_object(Bucket="data", Key="large", Body=bytes(9 * MIB), Tagging="team=a")
    with open(mount / "large", "ab") as file:
        file.write(b"x")
    assert tags(s3, "large") == {"team": "a"}
    s3.put_object(Bucket="data", Key="small", Body=b"x", Tagging="team=a")
    for key, arguments, expected in [
        ("new-headers", {"MetadataDirective": "REPLACE"}, {"team": "a"}),
        ("conditional", {"IfNoneMatch": "*"}, {"team": "a"}),
        ("new-tags", {"TaggingDirective": "REPLACE", "Tagging": "team=b"}, {"team": "b"}),
    ]:
        s3.copy_object(Bucket="data", Key=key, CopySource="data/small", **arguments)
        assert tags(s3, key) == expected, key


def test_a_copy_replaces_the_content_type(bucket, s3):
    bucket.put("page", b"x", ContentType="text/plain")
    for key in ["copy", "page"]:
        s3.copy_object(Bucket="data", Key=key, CopySource="data/page", MetadataDirective="REPLACE", ContentType="a/b")
        assert bucket.client.get_object(Bucket=bucket.name, Key=key)["ContentType"] == "a/b"
        assert bucket.get(key) == b"x"


def test_only_ceph_drops_the_tags_of_a_multipart_upload(server, s3):
    Upload(s3, "parts", Tagging="team=a").put(1, b"x").complete()
    assert tags(s3, "parts") == ({} if server.kind == "ceph" else {"team": "a"})


def test_over_a_thousand_keys_are_listed_renamed_and_deleted(cluster, bucket, s3, mount):
    names = ["_SUCCESS", "train-v2/0.jpg", "train.csv", *(f"train/{number:04}.jpg" for number in range(1001))]
    bucket.put_many({f"d/{name}": name.encode() for name in names})
    assert keys(s3) == [f"d/{name}" for name in names]
    assert len(os.listdir(mount / "d/train")) == 1001
    (mount / "d").rename(mount / "e")
    assert bucket.keys() == [f"e/{name}" for name in names]
    assert bucket.get("e/train.csv") == b"train.csv"
    cluster.cli("fs", "rm", "-R", "/data/e")
    assert bucket.keys() == []
    assert listed(s3, Delimiter="/") == ([], [])


def test_a_file_takes_the_name_of_a_removed_directory(bucket, mount):
    bucket.put_many({"moved/a/b": b"x", "removed/a/b": b"x"})
    (mount / "moved/empty").mkdir()
    (mount / "moved").rename(mount / "new")
    shutil.rmtree(mount / "removed")
    for name in ["moved", "removed"]:
        (mount / name).write_bytes(b"file")
    assert bucket.contents() == {"moved": b"file", "new/a/b": b"x", "removed": b"file"}
    assert "new/empty/" in bucket.keys()


def test_an_outside_file_survives_a_write_below_its_name(cluster, bucket, s3):
    cluster.cli("fs", "mkdir", "/data/q")
    bucket.delete("q/")
    bucket.put("q", b"outside")
    # Only some servers can hold both.
    with contextlib.suppress(botocore.exceptions.ClientError):
        s3.put_object(Bucket="data", Key="q/x", Body=b"x")
    cluster.run("fs", "mkdir", "/data/q/dir")
    assert "q" in bucket.keys() and bucket.get("q") == b"outside"


def test_listings_resume_anywhere_among_names_that_sort_next_to_a_slash(cluster, bucket, s3):
    rng = random.Random(0)
    directories = ["a/", "a-/", "a-a/", "a.b/", "a0/"]
    files = ["a!", "a-1", "a-a.x", "a.csv", "b"]
    stored = sorted({"".join(rng.choices(directories, k=rng.randrange(3))) + rng.choice(files) for _ in range(100)})
    bucket.put_many(dict.fromkeys(stored, b"x"))
    for prefix in ["a/a/", "a-", "a/"]:
        assert keys(s3, Prefix=prefix) == [key for key in stored if key.startswith(prefix)]
    for after in ["a", "a-", "a.", "a/", "a/a", *rng.sample(stored, 8)]:
        page = s3.list_objects_v2(Bucket="data", StartAfter=after, MaxKeys=7)
        assert [it["Key"] for it in page.get("Contents", [])] == [key for key in stored if key > after][:7], after
    start_sync(cluster, "/data")
    assert sorted(path for path, length in known(cluster).items() if length) == stored
