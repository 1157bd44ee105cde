"""Interrupted copies of the command line."""

import signal

import pytest

from launcher import eventually
from prerequisites import prepare

pytestmark = pytest.mark.shared_cluster
DATA = b"content" * 1000


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_copy_leaves_nothing(cluster, bucket, proxy, fs, stop):
    bucket.put("source", DATA)
    command = ["fs", "cp", "/data/source", "/data/target"]
    with proxy.hold("GetObject") as held:
        copy = cluster.spawn(*command)
        held.wait()
        copy.send_signal(stop)
        assert copy.wait(60) != 0
    assert [entry.path for entry in fs.list_status("/data")] == ["/data/source"]
    assert bucket.keys() == ["source"]
    cluster.cli(*command)
    assert bucket.get("target") == DATA


def test_an_interrupted_download_leaves_nothing(cluster, bucket, proxy, tmp_path):
    bucket.put("source", DATA)
    with proxy.hold("GetObject") as held:
        copy = cluster.spawn("fs", "copyToLocal", "/data/source", tmp_path / "target")
        held.wait()
        eventually(lambda: list(tmp_path.iterdir()), what="the partial file")
        copy.send_signal(signal.SIGINT)
        assert copy.wait(60) != 0
    assert list(tmp_path.iterdir()) == []


def test_two_downloads_to_one_long_name_do_not_mix(cluster, bucket, proxy, tmp_path):
    bucket.put_many({"slow": b"slow", "fast": b"fast"})
    target = tmp_path / ("n" * 250)
    with proxy.hold("GetObject", "slow") as held:
        slow = cluster.spawn("fs", "copyToLocal", "/data/slow", target)
        held.wait()
        cluster.cli("fs", "copyToLocal", "/data/fast", target)
    assert slow.wait(60) != 0
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == {target: b"fast"}


def test_a_repeated_upload_restores_an_object_that_was_deleted_outside(cluster, bucket):
    cluster.cli("fs", "copyFromLocal", __file__, "/data/target")
    bucket.delete("target")
    cluster.cli("fs", "copyFromLocal", __file__, "/data/target")
    assert bucket.keys() == ["target"]


def test_a_private_upload_that_is_interrupted_at_its_commit_stays_private(cluster, proxy, tmp_path):
    source = tmp_path / "source"
    source.write_bytes(DATA)
    source.chmod(0o600)
    command = ["fs", "copyFromLocal", source, "/data/target"]
    with proxy.hold("PutObject", "target", times=1, after=True) as held:
        copy = cluster.spawn(*command)
        held.wait()
        copy.send_signal(signal.SIGINT)
        copy.wait(60)
    cluster.cli(*command)
    assert "may not" in cluster.run("fs", "cat", "/data/target", user="guest").stderr


@pytest.mark.full
def test_a_copy_replaces_the_leftover_of_release_0_4(cluster, bucket, proxy, tmp_path):
    fourth_binary = prepare("fourth-release")
    source = tmp_path / "source"
    source.write_bytes(DATA)
    command = ["fs", "copyFromLocal", f"-Dgoosefs.home={tmp_path}", source, "/data/target"]
    with proxy.hold("PutObject") as held, pytest.MonkeyPatch.context() as patch:
        patch.setattr(cluster, "binary", fourth_binary)
        copy = cluster.spawn(*command)
        held.wait()
        copy.kill()
        copy.wait()
    other_copy = cluster.run("fs", "copyFromLocal", f"-Dgoosefs.home={tmp_path}", __file__, "/data/target")
    assert "incomplete file" in other_copy.stderr
    cluster.cli(*command)
    assert bucket.get("target") == DATA
    assert list((tmp_path / "copies").iterdir()) == []
