"""Times and headers follow other programs' writes, also when the bytes stay the same."""

import os

import pytest

from conftest import eventually
from freshness.support import is_cached, names, read

STRICT = ["--freshness", "strict"]


def stored_time(bucket, key):
    return int(bucket.head(key)["LastModified"].timestamp())


def put_after(bucket, key, time, data=b"x", **arguments):
    """Writes an object until the store dates it after `time`, and returns its time."""

    def is_later():
        bucket.put(key, data, **arguments)
        return stored_time(bucket, key) > time

    eventually(is_later, what="a later time")
    return stored_time(bucket, key)


def mtime(path):
    return int(path.stat().st_mtime)


@pytest.mark.parametrize("recheck", ["lookup", "listing"])
def test_a_rewrite_of_the_same_bytes_updates_the_time_and_headers(start_cluster, bucket, proxy, connect, recheck):
    cluster = start_cluster(flags=STRICT if recheck == "lookup" else [])
    s3 = connect(cluster).client()
    first = put_after(bucket, "f", 0, ContentType="text/plain", Metadata={"run": "1"})
    assert read(s3, "f") == b"x"
    eventually(lambda: is_cached(cluster, "/data/f"))
    second = put_after(bucket, "f", first, ContentType="text/csv", Metadata={"run": "2"})
    proxy.clear()
    if recheck == "listing":
        assert int(s3.list_objects_v2(Bucket="data")["Contents"][0]["LastModified"].timestamp()) == second
    found = s3.get_object(Bucket="data", Key="f")
    assert found["LastModified"].timestamp() == second
    assert (found["ContentType"], found["Metadata"], found["Body"].read()) == ("text/csv", {"run": "2"}, b"x")
    assert not proxy.requests("GetObject")


def test_set_times_survive_our_own_uploads_and_renames(start_cluster, bucket, start_mount):
    cluster = start_cluster(flags=STRICT)
    mount = start_mount(cluster)
    loaded = put_after(bucket, "d/loaded", 0)
    (mount / "d/written").write_bytes(b"x")
    for name in ["d/loaded", "d/written"]:
        os.utime(mount / name, (1000, 1000))
    put_after(bucket, "clock", loaded)
    (mount / "d").rename(mount / "e")
    assert names(cluster, "/data/e") == ["loaded", "written"]
    assert mtime(mount / "e/loaded") == mtime(mount / "e/written") == 1000


def test_checkpoint_directories_sort_by_age(cluster, bucket, proxy, mount):
    times = [0]
    for key in ["checkpoint-100/", "checkpoint-200/rank-0/weights", "checkpoint-300/weights"]:
        times.append(put_after(bucket, key, times[-1], b""))
    proxy.clear()
    directories = sorted((mount / ".").iterdir())
    assert [mtime(directory) for directory in directories] == times[1:]
    assert len(proxy.requests("ListObjects")) == 2

    changed = directories[0].stat().st_ctime_ns
    later = put_after(bucket, "checkpoint-100/eval/score", times[-1])
    assert names(cluster, "/data/checkpoint-100/eval") == ["score"]
    assert mtime(directories[0]) == later
    assert directories[0].stat().st_ctime_ns == changed
