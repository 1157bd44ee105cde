"""A store whose listings do not show recent changes yet, as COS documents it."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from freshness.support import INTERVAL, await_round, keys, names, start_sync, sync_point
from stores.listings import freeze


@pytest.fixture
def cluster(start_cluster):
    return start_cluster({INTERVAL: "100ms"}, flags=["--freshness", "strict"])


def write(s3, key, content=b"x"):
    s3.put_object(Bucket="data", Key=key, Body=content)


def test_a_job_commit_publishes_every_part(cluster, bucket, proxy, s3):
    write(s3, "_tmp/attempt/t/dt=1/failed")
    write(s3, "_tmp/attempt/t/dt=1/part-1", b"first try")
    with freeze(proxy, bucket):
        cluster.cli("fs", "rm", "/data/_tmp/attempt/t/dt=1/failed")
        for name in ["dt=1/part-0", "dt=1/part-1", "_SUCCESS"]:
            write(s3, f"_tmp/attempt/t/{name}", name.encode())
        cluster.cli("fs", "mv", "/data/_tmp/attempt/t", "/data/_tmp/t")
        cluster.cli("fs", "mv", "/data/_tmp/t", "/data/t")
        cluster.cli("fs", "rm", "-R", "/data/_tmp")
        assert keys(s3) == ["t/_SUCCESS", "t/dt=1/part-0", "t/dt=1/part-1"]
    assert bucket.contents() == {f"t/{name}": name.encode() for name in ["dt=1/part-0", "dt=1/part-1", "_SUCCESS"]}


def test_a_rename_does_not_take_a_deleted_target_for_its_copy(cluster, bucket, proxy, s3):
    write(s3, "out/a")
    write(s3, "new/a")
    with freeze(proxy, bucket):
        cluster.cli("fs", "rm", "-R", "/data/out")
        cluster.cli("fs", "mv", "/data/new", "/data/out")
    assert bucket.contents() == {"out/a": b"x"}


def test_a_deleted_directory_does_not_return(cluster, bucket, proxy, s3):
    write(s3, "listed/a")
    with freeze(proxy, bucket):
        write(s3, "unlisted/a")
        cluster.cli("fs", "mkdir", "/data/unlisted/empty")
        cluster.cli("fs", "rm", "-R", "/data/listed", "/data/unlisted")
        assert bucket.keys() == keys(s3) == names(cluster, "/data") == []
        assert cluster.run("fs", "stat", "/data/listed").returncode == 1
        bucket.put("listed/a", b"again")
        assert keys(s3) == ["listed/a"]


@pytest.mark.parametrize("is_stored", [False, True])
def test_sync_does_not_take_a_write_in_progress_for_a_change(cluster, proxy, s3, is_stored):
    start_sync(cluster, "/data")
    with ThreadPoolExecutor() as pool, proxy.hold("PutObject", after=is_stored) as held:
        written = pool.submit(write, s3, "d/e/file")
        held.wait()
        await_round(lambda: sync_point(cluster)["polls"])
        assert sync_point(cluster)["changes"] == 0
    written.result()
    assert names(cluster, "/data", "-R") == ["d", "d/e", "d/e/file"]


def test_sync_and_rechecks_keep_a_new_file_with_its_mode(cluster, bucket, proxy, s3):
    write(s3, "d/rewritten", b"old")
    start_sync(cluster, "/data")
    with freeze(proxy, bucket):
        write(s3, "d/rewritten", b"newer")
        write(s3, "e/private")
        cluster.cli("fs", "chmod", "600", "/data/e/private")
        cluster.cli("fs", "mkdir", "/data/empty")
        await_round(lambda: sync_point(cluster)["polls"])
        assert names(cluster, "/data", "-R") == ["d", "d/rewritten", "e", "e/private", "empty"]
        assert cluster.cli("fs", "ls", "/data/e/private").startswith("-rw-------")
        assert [it["Size"] for it in s3.list_objects_v2(Bucket="data", Prefix="d/")["Contents"]] == [5]
        assert sync_point(cluster)["changes"] == 0
