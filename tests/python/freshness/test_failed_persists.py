"""`fsadmin persist` on parked uploads."""

import pytest

from conftest import eventually
from stores.test_persist_conflicts import failed_persists, park


@pytest.mark.parametrize(
    ("keep", "contents"), [("cache", [b"ours"]), ("store", [b"theirs"]), ("both", [b"theirs", b"ours"])]
)
def test_resolve(cluster, fs, bucket, keep, contents):
    park(cluster, fs, bucket, theirs=b"theirs")
    assert "/data/f (parked)" in cluster.cli("fsadmin", "persist", "ls")
    cluster.cli("fsadmin", "persist", "resolve", "--keep", keep, "/data/f")
    assert list(bucket.contents().values()) == contents
    assert cluster.cli("fs", "cat", "/data/f", text=False) == contents[0]
    assert failed_persists(cluster) == []


@pytest.mark.parametrize("command", ["retry", "resolve --keep store /data/f"])
def test_the_file_is_uploaded_if_the_conflict_is_gone(cluster, fs, bucket, command):
    park(cluster, fs, bucket)
    bucket.delete("f")
    cluster.cli("fsadmin", "persist", *command.split())
    eventually(lambda: bucket.contents() == {"f": b"ours"})
