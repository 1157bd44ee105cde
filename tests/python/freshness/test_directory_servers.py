"""S3 servers that have real directories and do not list in byte order. The shard `servers` runs a real one."""

import gzip
import zlib

import pytest

from freshness.paths import Official
from freshness.support import keys, known, names, start_sync
from s3.gateway import MIB, Upload, fails, listed
from stores.directory_proxy import DirectoryProxy

pytestmark = [pytest.mark.minio, pytest.mark.shared_cluster]

# A reverse proxy hides the server's name.
any_server = pytest.mark.parametrize("server", ["SeaweedFS 30GB 4.18", "nginx"])
DATASET = ["d/train-v2/0.jpg", "d/train.csv", *(f"d/train/{number:04}.jpg" for number in range(1001))]


@pytest.fixture
def server():
    return "SeaweedFS 30GB 4.18"


@pytest.fixture
def proxy(bucket, server):
    with DirectoryProxy(bucket, server) as proxy:
        yield proxy


@any_server
def test_a_listing_includes_the_keys_that_the_store_sorts_after_a_large_directory(proxy, s3):
    proxy.only_listed = DATASET
    assert keys(s3) == DATASET


@any_server
def test_a_listing_includes_a_directory_that_the_store_sorts_before_many_files(proxy, cluster):
    files = [f"part-{number:04}" for number in range(1001)]
    proxy.only_listed = ["part/x", *files]
    assert names(cluster, "/data") == ["part", *files]


@any_server
def test_a_listing_that_starts_at_a_directory_includes_it(proxy, s3):
    proxy.only_listed = ["d/a-2/c", "d/a.csv", "d/a/b"]
    # A walk that lists ahead starts at such a position too.
    assert keys(s3, StartAfter="d/a-2.\U0010ffff") == proxy.only_listed


@pytest.mark.own_cluster
def test_active_sync_loads_keys_that_are_out_of_order(proxy, cluster):
    proxy.only_listed = DATASET
    start_sync(cluster, "/data")
    assert sorted(path for path, length in known(cluster).items() if length) == DATASET


@pytest.mark.parametrize("server", ["unsorted"])
def test_a_listing_in_no_order_is_complete(proxy, s3):
    proxy.order = lambda key: zlib.crc32(key.encode())
    proxy.only_listed = DATASET
    assert keys(s3) == DATASET


def test_keys_after_empty_directories_are_found(bucket, proxy, s3):
    proxy.directories |= {f"d/{number}/" for number in range(8)}
    bucket.put("d/z", b"x")
    assert keys(s3, Prefix="d/") == ["d/z"]


@any_server
def test_a_real_directory_is_renamed_and_leaves_nothing_behind(bucket, proxy, cluster):
    files = {"a/b/c": b"1", "a-2/c": b"2", "a.csv": b"3"}
    bucket.put_many({f"d/{name}": content for name, content in files.items()} | {"d/empty/": b""})
    cluster.cli("fs", "ls", "-R", "/data")
    cluster.cli("fs", "mv", "/data/d", "/data/e")
    assert bucket.contents() == {f"e/{name}": content for name, content in files.items()}
    assert "e/empty/" in bucket.keys()
    assert "d/" not in proxy.directories
    cluster.cli("fs", "rm", "-R", "/data/e")
    assert bucket.keys() == [] and proxy.directories == set()


def test_a_real_directory_is_no_marker(bucket, s3):
    bucket.put_many({"implied/x": b"x", "marked/": b"", "marked/x": b"x"})
    with fails("404"):
        s3.head_object(Bucket="data", Key="implied/")
    assert s3.head_object(Bucket="data", Key="marked/")["ContentLength"] == 0
    assert listed(s3) == (bucket.keys(), [])


def test_a_multipart_object_is_renamed_although_the_store_rejects_its_etag(bucket, cluster):
    Upload(bucket.client, "old", bucket.name).put(1, b"x" * MIB).complete()
    cluster.cli("fs", "mv", "/data/old", "/data/new")
    assert bucket.contents() == {"new": b"x" * MIB}


def test_nothing_is_written_below_an_outside_file(bucket, proxy, cluster, s3):
    bucket.put_many({"q/a/old": b"x", "source": b"x"})
    cluster.cli("fs", "ls", "-R", "/data")
    upload = Upload(s3, "q/a/parts").put(1, b"x")
    bucket.delete("q/a/old")
    proxy.directories.clear()
    bucket.put("q", b"outside")
    with fails("InvalidRequest"):
        s3.put_object(Bucket="data", Key="q/a/x", Body=b"x")
    with fails("InvalidRequest"):
        upload.complete()
    assert cluster.run("fs", "mv", "/data/source", "/data/q/a/moved").returncode != 0
    assert cluster.run("fs", "mkdir", "/data/q/a/dir").returncode != 0
    assert not proxy.requests(("PutObject", "CopyObject", "CompleteMultipartUpload"))
    assert bucket.contents() == {"q": b"outside", "source": b"x"}


def test_deleting_a_directory_spares_a_file_that_has_taken_its_name(bucket, proxy, cluster):
    cluster.cli("fs", "mkdir", "/data/q")
    bucket.delete("q/")
    proxy.directories.clear()
    bucket.put("q", b"outside")
    cluster.cli("fs", "rm", "-R", "/data/q")
    assert not proxy.requests(("DeleteObject", "DeleteObjects"))


def test_a_name_that_the_store_would_alter_is_refused(bucket, cluster):
    assert names(cluster, "/data") == []
    done = cluster.run("fs", "mkdir", "/data/a\\b")
    assert done.returncode != 0 and "backslash" in done.stderr
    assert bucket.keys() == []


def test_the_store_does_not_copy_a_gzip_file_with_a_textual_type(proxy, bucket, cluster):
    contents = {"rows.csv": b"a,b", "rows.csv.gz": gzip.compress(b"a,b")}
    for name, content in contents.items():
        bucket.put(f"old/{name}", content, ContentType="text/csv")
    cluster.cli("fs", "mv", "/data/old", "/data/new")
    assert bucket.contents() == {f"new/{name}": content for name, content in contents.items()}
    assert [request.key for request in proxy.requests("CopyObject")] == ["new/rows.csv"]


@pytest.mark.own_cluster
def test_a_directory_in_use_is_rechecked_by_its_own_listing(bucket, proxy, cluster):
    files = [f"d/{number:02}" for number in range(60)]
    bucket.put_many(dict.fromkeys(files, b"x"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    # A restart makes every entry due.
    cluster.restart()
    proxy.clear()
    assert all(map(Official(cluster).status, files))
    assert len(proxy.requests("HeadObject")) == 13
    assert len(proxy.requests("ListObjects")) == 1
