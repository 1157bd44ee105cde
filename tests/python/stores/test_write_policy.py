"""Files, directories and modes reach the store as the namespace's write policy says."""

import pytest
from goosefs import WriteType

from conftest import eventually

pytestmark = pytest.mark.shared_cluster


@pytest.mark.parametrize("flags", [[], ["--wPolicy", "3"], ["--wPolicy", "4"], ["--wPolicy", "5"]], ids=str)
def test_a_write_with_default_settings_reaches_the_bucket(bucket, start_cluster, flags):
    fs = start_cluster(flags=flags).client()
    fs.write_file("/data/f", b"data")
    eventually(lambda: bucket.contents() == {"f": b"data"}, 30, "the upload")


def test_output_published_by_rename_is_in_the_bucket_when_the_call_returns(bucket, fs):
    for name in ["a", "b", "_SUCCESS"]:
        fs.write_file(f"/data/tmp/{name}", b"data", recursive=True)
    fs.rename("/data/tmp", "/data/out")
    assert bucket.keys() == ["out/_SUCCESS", "out/a", "out/b"]
    fs.write_file("/data/f.tmp", b"data")
    fs.rename("/data/f.tmp", "/data/f")
    assert bucket.keys("f") == ["f"]


def test_output_that_cannot_be_uploaded_is_not_published(bucket, proxy, start_cluster):
    fs = start_cluster({"goosefs.master.store.operation.wait": "200ms"}).client()
    proxy.refuse("PutObject", "tmp/a")
    for name in ["a", "_SUCCESS"]:
        fs.write_file(f"/data/tmp/{name}", b"data", recursive=True)
    with pytest.raises(Exception, match="/data/tmp/a cannot be uploaded"):
        fs.rename("/data/tmp", "/data/out")
    with pytest.raises(Exception, match="/data/tmp/a cannot be uploaded"):
        fs.rename("/data/tmp/a", "/data/out")
    assert bucket.keys("out") == []


def test_persist_on_rename_uploads_cached_files(bucket, cluster, fs):
    fs.write_file("/data/d/sub/f", b"data", write_type=WriteType.MustCache, recursive=True)
    cluster.cli("fs", "mv", "-Dgoosefs.user.file.persist.on.rename=true", "/data/d", "/data/e")
    eventually(lambda: bucket.contents() == {"e/sub/f": b"data"}, 30, "the upload")


def test_mkdir_writes_a_marker_or_fails(bucket, proxy, cluster, fs):
    cluster.cli("fs", "mkdir", "/data/d")
    fs.mkdir("/data/e")
    assert bucket.keys() == ["d/", "e/"]
    with proxy.refuse("PutObject"):
        assert "AccessDenied" in cluster.run("fs", "mkdir", "/data/x/y").stderr
    assert not fs.exists("/data/x")


def test_mkdir_in_a_cache_only_namespace_leaves_the_bucket_alone(bucket, start_cluster):
    start_cluster(flags=["--wPolicy", "1"]).cli("fs", "mkdir", "/data/d")
    assert bucket.keys() == []


@pytest.fixture
def linked(tmp_path, start_local):
    """A cluster over a local directory at /data, in which `d` has links to `v1`."""
    store = tmp_path / "store"
    for name in ["v1/f", "d/sub/g"]:
        (store / name).parent.mkdir(parents=True)
        (store / name).write_text("data")
        (store / name).chmod(0o644)
    for link, target in {"latest": "v1", "d/directory": "../v1", "d/file": "../v1/f", "d/dangling": "none"}.items():
        (store / link).symlink_to(target)
    cluster = start_local()
    cluster.cli("ns", "create", "data", store)
    return cluster, store


@pytest.mark.own_cluster
def test_chmod_reaches_a_local_store_and_follows_no_links(linked):
    cluster, store = linked
    cluster.cli("fs", "chmod", "600", "/data/v1/f")
    cluster.cli("fs", "chmod", "-R", "750", "/data/d")
    modes = [(store / name).stat().st_mode & 0o777 for name in ["v1/f", "d", "d/sub", "d/sub/g"]]
    assert modes == [0o600, 0o750, 0o750, 0o750]
    assert cluster.cli("fs", "ls", "/data/d/sub/g").startswith("-rwxr-x---")


@pytest.mark.own_cluster
def test_renames_and_deletes_follow_no_links(linked):
    cluster, store = linked
    cluster.cli("fs", "ls", "-R", "/data")
    cluster.cli("fs", "mv", "/data/latest", "/data/previous")
    assert (store / "previous").is_symlink()
    cluster.cli("fs", "rm", "-R", "/data/previous", "/data/d")
    assert sorted(str(path.relative_to(store)) for path in store.rglob("*")) == ["v1", "v1/f"]


@pytest.mark.own_cluster
def test_a_name_that_cannot_be_deleted_fails_the_delete(linked):
    cluster, store = linked
    (store / "v1" / "caf\udce9").write_text("data")
    done = cluster.run("fs", "rm", "-R", "/data/v1")
    assert done.returncode == 1
    assert "not valid UTF-8" in done.stderr
