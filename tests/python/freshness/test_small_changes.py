"""The round trips of a file's rename or delete, and another program's writes between them."""

import pytest

from freshness.support import names
from freshness.test_requests import requests


@pytest.fixture
def cluster(start_cluster, bucket, proxy):
    """Knows the file /data/source, and rechecks nothing."""
    cluster = start_cluster(flags=["--freshness", "1h"])
    bucket.put("source", b"ours")
    assert names(cluster, "/data") == ["source"]
    proxy.clear()
    return cluster


def start_rename(cluster):
    return cluster.spawn("fs", "mv", "/data/source", "/data/target")


def test_a_rename_takes_five_round_trips(cluster, bucket, proxy):
    rounds = [
        ["HeadObject source", "HeadObject target", "ListObjects target/"],
        ["HeadObject source", "HeadObject target"],
        ["CopyObject target"],
        ["HeadObject source"],
        ["DeleteObjects source"],
    ]
    holds = [proxy.hold(times=len(expected)) for expected in rounds]
    command = start_rename(cluster)
    for held, expected in zip(holds, rounds, strict=True):
        with held:
            assert sorted(f"{it.operation} {it.keys[0]}" for it in held.wait(len(expected))) == expected
    assert command.wait() == 0
    assert len(proxy.requests()) == 8
    assert bucket.contents() == {"target": b"ours"}


@pytest.mark.parametrize("key", ["source", "target"])
def test_a_rename_keeps_an_object_written_after_its_first_lookups(cluster, bucket, proxy, key):
    with proxy.hold(after=True) as held:
        command = start_rename(cluster)
        held.wait(3)
        bucket.put(key, b"theirs")
    assert command.wait() != 0
    assert bucket.contents() == {"source": b"ours", key: b"theirs"}


def test_a_rename_takes_the_version_that_another_client_wrote_during_its_lookups(cluster, bucket, proxy, mount):
    with proxy.hold(after=True, times=3) as held:
        command = start_rename(cluster)
        held.wait(3)
        (mount / "source").write_bytes(b"newer")
    assert command.wait() == 0
    assert bucket.contents() == {"target": b"newer"}


@pytest.mark.parametrize("key", ["target", "target/file"])
def test_a_rename_does_not_reuse_the_lookups_of_an_earlier_call(cluster, bucket, proxy, key):
    with proxy.refuse("CopyObject"):
        assert start_rename(cluster).wait() != 0
    bucket.put(key, b"ours")
    with pytest.raises(Exception, match="exists"):
        cluster.client().rename("/data/source", "/data/target")
    assert bucket.keys() == ["source", key]


def test_a_mount_renames_over_an_unknown_object(bucket, mount):
    assert not (mount / "target").exists()
    bucket.put("target", b"theirs")
    (mount / "source").rename(mount / "target")
    assert bucket.contents() == {"target": b"ours"}


def test_requests_of_a_rename_over_a_known_file(bucket, proxy, mount):
    (mount / "target").write_bytes(b"old")
    proxy.clear()
    (mount / "source").rename(mount / "target")
    assert requests(proxy) == "5H 1C 1D"
    assert bucket.contents() == {"target": b"ours"}


def test_a_repeated_delete_keeps_an_object_written_after_its_first_attempt(cluster, bucket, proxy):
    held = proxy.hold("DeleteObjects", after=True)
    command = cluster.spawn("fs", "rm", "/data/source")
    held.wait()
    bucket.put("source", b"theirs")
    held.discard()
    assert command.wait() == 0
    assert bucket.contents() == {"source": b"theirs"}
