"""No change of the store rests on cached knowledge, even where nothing else is rechecked."""

import subprocess

import pytest

from freshness.support import names, read
from fuse.mount import Mount

pytestmark = pytest.mark.shared_cluster


@pytest.fixture(params=["never", "1h"])
def cluster(request, start_cluster):
    return start_cluster(flags=["--freshness", request.param])


def replace_behind_cache(cluster, bucket, key):
    bucket.put(key, b"old")
    assert cluster.cli("fs", "cat", f"/data/{key}") == "old"
    bucket.put(key, b"current")


@pytest.mark.own_cluster
def test_copies_and_moves_take_the_current_version(cluster, bucket, s3):
    def gateway_copy(top):
        s3.copy_object(Bucket="data", Key=f"{top}-out/a", CopySource=f"data/{top}/a")

    operations = {
        "gateway": gateway_copy,
        "file": lambda top: cluster.cli("fs", "cp", f"/data/{top}/a", f"/data/{top}-out/a"),
        "tree": lambda top: cluster.cli("fs", "cp", "-R", f"/data/{top}", f"/data/{top}-out"),
        "job": lambda top: cluster.cli("fs", "distributedCp", f"/data/{top}", f"/data/{top}-out"),
        "rename": lambda top: cluster.cli("fs", "mv", f"/data/{top}", f"/data/{top}-out"),
    }
    bucket.put_many({f"{top}/a": b"old" for top in operations})
    for top, operation in operations.items():
        replace_behind_cache(cluster, bucket, f"{top}/a")
        operation(top)
        assert bucket.get(f"{top}-out/a") == b"current", top


def test_a_delete_finds_an_object_that_a_listing_lacked(cluster, bucket, s3):
    assert names(cluster, "/data") == []
    bucket.put_many({"a": b"x", "b": b"x"})
    s3.delete_object(Bucket="data", Key="a")
    cluster.cli("fs", "rm", "/data/b")
    assert bucket.keys() == []


def test_a_create_keeps_an_object_that_a_listing_lacked(cluster, bucket, s3, mount):
    assert names(cluster, "/data") == []
    bucket.put_many(dict.fromkeys(["official", "gateway", "mount"], b"theirs"))
    assert cluster.run("fs", "touch", "/data/official").returncode == 1
    with pytest.raises(s3.exceptions.ClientError, match="PreconditionFailed"):
        s3.put_object(Bucket="data", Key="gateway", Body=b"ours", IfNoneMatch="*")
    with pytest.raises(OSError), open(mount / "mount", "xb") as file:
        file.write(b"ours")
    assert set(bucket.contents().values()) == {b"theirs"}


def test_a_name_that_another_program_deleted_is_free(cluster, bucket):
    objects = ["file", "made/a", "target", "full/a"]
    bucket.put_many(dict.fromkeys([*objects, "source"], b"x"))
    assert len(names(cluster, "/data", "-R")) == 7
    for key in objects:
        bucket.delete(key)
    bucket.put("full/")
    cluster.cli("fs", "touch", "/data/file")
    cluster.cli("fs", "mkdir", "/data/made")
    fs = cluster.client()
    fs.rename("/data/source", "/data/target")
    fs.delete("/data/full")
    assert bucket.keys() == ["file", "made/", "target"]


def test_a_mount_appends_to_the_current_version(cluster, bucket, mount):
    replace_behind_cache(cluster, bucket, "log")
    with open(mount / "log", "ab") as file:
        file.write(b" and more")
    assert bucket.get("log") == b"current and more"


@pytest.mark.parametrize("size", [10, 3 << 20], ids=["small", "large"])
def test_a_mount_reads_an_uncached_object_that_was_replaced_after_its_listing(cluster, bucket, start_mount, s3, size):
    mount = start_mount(cluster, "")
    bucket.put("a", b"o" * size)
    assert [it.stat().st_size for it in mount.path.iterdir()] == [size]
    bucket.put("a", b"n" * 2 * size)
    assert (mount / "a").read_bytes() == b"n" * 2 * size == read(s3, "a")


@pytest.mark.parametrize("ignores_conditions", [False, True])
def test_repeated_exclusive_creates_keep_another_programs_object(cluster, bucket, proxy, mount, ignores_conditions):
    if ignores_conditions:
        proxy.refuse("PutObject", where=lambda request: "content-md5" in request.headers, status=400, code="BadDigest")
    for number in range(8):
        with open(mount / f"ours-{number}", "xb") as file:
            file.write(b"ours")
    with pytest.raises(OSError), open(mount / "late", "xb") as file:
        file.write(b"ours")
        bucket.put("late", b"theirs")
    assert bucket.contents() == {f"ours-{number}": b"ours" for number in range(8)} | {"late": b"theirs"}
    assert len(proxy.requests("PutObject", "late")) == (0 if ignores_conditions else 1)


@pytest.mark.parametrize("command", ['mv tree/a "$1"', 'mv tree "$1"', "sed -i s/x/y/ tree/a"])
def test_a_process_that_read_an_outdated_version_cannot_destroy_the_new_one(cluster, bucket, mount, tmp_path, command):
    bucket.put("tree/a", b"old")
    assert [path.read_bytes() for path in (mount / "tree").iterdir()] == [b"old"]
    bucket.put("tree/a", b"current")
    done = subprocess.run(["sh", "-c", command, "sh", tmp_path / "out"], cwd=mount.path, capture_output=True, text=True)
    assert "Stale file handle" in done.stderr and bucket.get("tree/a") == b"current"
    assert (mount / "tree/a").read_bytes() == b"current"
    (mount / "tree/a").write_bytes(b"ours")
    (mount / "tree/a").unlink()


@pytest.mark.usefixtures("start_mount")
@pytest.mark.own_cluster
def test_a_move_between_namespaces_on_a_mount_takes_the_current_version(cluster, bucket):
    replace_behind_cache(cluster, bucket, "a")
    with Mount(cluster, "/") as top:
        top.sh("mv data/a moved")
    assert cluster.cli("fs", "cat", "/moved") == "current" and bucket.keys() == []


def test_a_process_may_remove_a_file_that_changed_through_goosefs_after_it_was_read(cluster, bucket, mount, s3):
    bucket.put_many({"renamed": b"old", "rewritten": b"old", "emptied": b"old", "other": b"other"})
    files = ["renamed", "rewritten", "emptied"]
    assert [(mount / name).read_bytes() for name in files] == [b"old"] * 3
    (mount / "other").rename(mount / "renamed")
    s3.put_object(Bucket="data", Key="rewritten", Body=b"new")
    (mount / "emptied").write_bytes(b"")
    for name in files:
        (mount / name).unlink()
    assert bucket.keys() == []


def test_a_load_of_a_wildcard_skips_a_deleted_file(cluster, bucket):
    bucket.put_many({"d/a.csv": b"a", "d/b.csv": b"b", "d/c.csv": b"c"})
    cluster.cli("fs", "ls", "/data/d")
    bucket.delete("d/b.csv")
    assert "loaded: 2 files" in cluster.cli("fs", "load", "/data/d/*.csv")
    assert cluster.run("fs", "load", "/data/d/b.csv").returncode == 1
