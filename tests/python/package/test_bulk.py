"""Calls on many files, judged by the requests that the store receives."""

import errno
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pytest
from goosefs_io import GooseFileSystem

pytestmark = pytest.mark.shared_cluster
FILES = {f"{number}.html": str(number).encode() for number in range(12)}


@pytest.fixture
def fs(cluster):
    return GooseFileSystem(cluster.address, skip_instance_cache=True)


def test_files_are_transferred_at_once_and_removed_in_one_request(fs, bucket, proxy, tmp_path):
    def all_at_once(operation, call, source, target):
        proxy.clear()
        progress = fsspec.Callback()
        with ThreadPoolExecutor(1) as pool, proxy.hold(operation) as held:
            done = pool.submit(call, source, target, recursive=True, callback=progress)
            held.wait(len(FILES))
        done.result()
        assert progress.value == progress.size >= len(FILES)

    bucket.put_many({f"a/{name}": data for name, data in FILES.items()})
    all_at_once("GetObject", fs.get, "/data/a", f"{tmp_path}/tree")
    all_at_once("PutObject", fs.put, f"{tmp_path}/tree", "/data/b")
    # The master looks up each new name, as an object and as a prefix.
    assert len(proxy.requests()) <= 3 * len(FILES) + 5
    all_at_once("CopyObject", fs.copy, "/data/b", "/data/c")
    assert proxy.requests(("GetObject", "PutObject")) == []
    assert bucket.head("c/0.html")["ContentType"] == "text/html"
    proxy.clear()
    fs.rm("/data/c/*")
    assert len(proxy.requests()) <= 3
    with pytest.raises(FileNotFoundError):
        fs.rm(["/data/missing", "/data/a"], recursive=True)
    assert bucket.contents() == {f"b/{name}": data for name, data in FILES.items()}


def test_a_name_that_looks_like_a_pattern_selects_no_other_file(fs, bucket, tmp_path):
    bucket.put_many({"a[1]": b"wanted", "a1": b"other", "d[1]/f": b"wanted", "d1/f": b"other"})
    fs.get("/data/a[1]", f"{tmp_path}/file")
    assert (tmp_path / "file").read_bytes() == b"wanted"
    fs.copy("/data/a[1]", "/data/file")
    fs.copy(["/data/a[1]"], "/data/list/")
    fs.copy("/data/d[1]", "/data/tree", recursive=True)
    fs.rm(["/data/a[1]", "/data/d[1]"], recursive=True, maxdepth=1)
    copies = dict.fromkeys(["file", "list/a[1]", "tree/f"], b"wanted")
    assert bucket.contents() == copies | {"a1": b"other", "d1/f": b"other"}


def test_the_failure_of_one_file_is_reported(fs, bucket, proxy):
    with proxy.refuse("PutObject", "b"), pytest.raises(PermissionError):
        fs.pipe({"/data/a": b"a", "/data/b": b"b"})
    assert bucket.contents() == {"a": b"a"}


@pytest.mark.parametrize("start", [None, 1])
def test_a_batch_that_read_an_old_version_does_not_delete_the_new_one(fs, bucket, start):
    bucket.put_many({"in/a": b"old", "in/b": b"old"})
    fs.cat("/data/in/*")
    bucket.put("in/a", b"newer")
    reader = GooseFileSystem(*fs.storage_args, {"goosefs.user.master.polling.timeout": "31s"})
    assert reader.cat("/data/in/*", start=start)["/data/in/a"] == b"old"[start:]
    with pytest.raises(OSError) as caught:
        reader.rm("/data/in/*")
    assert caught.value.errno == errno.ESTALE
    assert bucket.contents() == {"in/a": b"newer"}
