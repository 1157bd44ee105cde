"""Commands that copy files out recheck them first, because the user may delete the source next."""

import collections

import pytest

pytestmark = pytest.mark.shared_cluster

COMMANDS = {"copyToLocal": ["copyToLocal"], "cp": ["cp", "-R"]}


@pytest.fixture(params=["1h", "never"])
def cluster(request, start_cluster):
    return start_cluster(flags=["--freshness", request.param])


@pytest.fixture(params=COMMANDS)
def download(request, cluster, proxy):
    """Copies `source` to the local path `target`, and returns the store's requests by operation."""

    def download(source, target):
        proxy.clear()
        cluster.cli("fs", *COMMANDS[request.param], source, f"file://{target}")
        return collections.Counter(request.operation for request in proxy.requests())

    return download


def contents(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_download_of_a_cached_file_gets_the_current_version(cluster, bucket, download, tmp_path):
    bucket.put("f", b"old")
    assert cluster.cli("fs", "cat", "/data/f") == "old"
    assert download("/data/f", tmp_path / "unchanged") == {"HeadObject": 1}
    bucket.put("f", b"current")
    assert download("/data/f", tmp_path / "changed") == {"HeadObject": 1, "GetObject": 1}
    assert (tmp_path / "changed").read_bytes() == b"current"


def test_a_download_of_a_cached_tree_rechecks_it_by_listing(cluster, bucket, download, tmp_path):
    bucket.put_many({f"t/{part}/{number}": b"old" for part in "abc" for number in range(10)})
    download("/data/t", tmp_path / "cold")
    bucket.put_many({"t/a/1": b"current", "t/c/new": b"new"})
    bucket.delete("t/b/2")
    sent = download("/data/t", tmp_path / "copy")
    assert {f"t/{key}": data for key, data in contents(tmp_path / "copy").items()} == bucket.contents()
    # A lookup confirms each change that contradicts a recent listing.
    assert sent["GetObject"] == 2 and sent["ListObjects"] <= 3 and sent["HeadObject"] <= 3, sent


def test_a_wildcard_matches_the_current_names(cluster, bucket, download, tmp_path):
    bucket.put_many({"removed": b"old", "replaced": b"old"})
    cluster.cli("fs", "load", "/data")
    bucket.put_many({"replaced": b"current", "new": b"new"})
    bucket.delete("removed")
    (tmp_path / "copy").mkdir()
    download("/data/*", tmp_path / "copy")
    assert contents(tmp_path / "copy") == bucket.contents()


def test_a_download_fails_if_the_store_refuses_the_recheck(cluster, bucket, proxy, tmp_path):
    bucket.put("f", b"old")
    assert cluster.cli("fs", "cat", "/data/f") == "old"
    with proxy.refuse(("HeadObject", "ListObjects")):
        assert cluster.run("fs", "copyToLocal", "/data/f", tmp_path / "f").returncode == 1
        assert cluster.cli("fs", "cat", "/data/f") == "old"
    assert not (tmp_path / "f").exists()
