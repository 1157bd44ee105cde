"""Programs written against the additions of release 0.5.0. They are frozen: if one fails, fix the package."""

import gzip

import fsspec
import pytest
from goosefs_io import DiscardedFileWarning, GooseFileSystem, ReadStatistics, read_statistics

from package import scenarios
from package.test_release_0_4 import call  # noqa: F401

pytestmark = pytest.mark.shared_cluster

HEADERS = {
    "CacheControl": "no-cache",
    "ContentDisposition": "inline",
    "ContentEncoding": "br",
    "ContentLanguage": "en",
    "ContentType": "text/csv",
}


@pytest.fixture
def data(cluster):
    """A client of a cluster that serves `bucket` at /data with the freshness `never`."""
    cluster.cli("ns", "setPolicy", "--freshness", "never", "data")
    return GooseFileSystem(cluster.address, skip_instance_cache=True)


def save_unclosed(fs, path, **options):
    with gzip.open(fs.open(path, "wb", **options), "wb") as file:
        file.write(b"new")


def test_unclosed_files(local, fs, root):
    path = f"{root}/a"
    save_unclosed(fs, path)
    assert gzip.decompress(fs.cat(path)) == b"new"
    fs.pipe(path, b"old")
    with pytest.warns(DiscardedFileWarning):
        save_unclosed(GooseFileSystem(local.address, on_unclosed="discard"), path)
    assert fs.ls(root) == [path]
    with pytest.warns(DiscardedFileWarning):
        save_unclosed(fs, path, on_unclosed="keep")
    assert (fs.cat(path), gzip.decompress(fs.cat(f"{root}/.a.unclosed"))) == (b"old", b"new")
    save_unclosed(fs, path, on_unclosed="publish")
    assert gzip.decompress(fs.cat(path)) == b"new"


def test_bulk_calls(call, fs, root, tmp_path):  # noqa: F811
    progress = fsspec.callbacks.Callback()
    call(fs.pipe, path={f"{root}/d/a": b"1", f"{root}/d/b": b"22"}, value=None, batch_size=2)
    call(fs.get, rpath=f"{root}/d", lpath=f"{tmp_path}/d", recursive=True, callback=progress, maxdepth=1)
    assert progress.value == progress.size > 0
    call(fs.put, lpath=f"{tmp_path}/d", rpath=f"{root}/e", recursive=True, callback=progress, maxdepth=1)
    call(fs.copy, path1=f"{root}/e", path2=f"{root}/f", recursive=True, maxdepth=1, on_error="raise")
    fs.copy(f"{root}/e/a", f"{root}/f/c", batch_size=1)
    names = [f"{root}/f/{name}" for name in "abc"]
    assert call(fs.find, path=f"{root}/f", maxdepth=1, withdirs=False, detail=False) == names
    assert call(fs.expand_path, path=f"{root}/f/*", recursive=False, maxdepth=None) == names
    assert fs.read_many(names) == [b"1", b"22", b"1"]
    with pytest.raises(FileExistsError):
        call(fs.put_file, lpath=f"{tmp_path}/d/a", rpath=names[1], callback=progress, mode="create")


def test_a_block_cache(fs, url, tmp_path):
    fs.pipe(f"{url}/a", b"data")
    with fsspec.open(f"blockcache::{url}/a", blockcache={"cache_storage": str(tmp_path)}) as file:
        assert file.read() == b"data"


def test_refresh(call, data, bucket):  # noqa: F811
    bucket.put_many({"a": b"1", "deleted": b""})
    assert len(data.ls("/data")) == 2
    bucket.put("a", b"22")
    bucket.delete("deleted")
    assert data.exists("/data/deleted") and data.info("/data/a")["size"] == 1
    assert not call(data.exists, path="/data/deleted", refresh=True)
    assert call(data.info, path="/data/a", refresh=True)["size"] == 2
    bucket.put("b")
    assert call(data.ls, path="/data", detail=False, refresh=True) == ["/data/a", "/data/b"]
    bucket.put("a", b"333")
    call(data.invalidate_cache, path="/data")
    assert data.cat("/data/a") == b"333"


def test_headers(data, bucket, tmp_path):
    data.pipe("/data/a", b"1", Metadata={"run": "7"}, Tagging="team=ads", **HEADERS)
    data.copy("/data/a", "/data/b", s3_additional_kwargs={"ContentLanguage": "de"})
    (tmp_path / "c.html").touch()
    data.put(f"{tmp_path}/c.html", "/data/c")
    stored = bucket.head("a")
    assert {name: stored[name] for name in HEADERS} == HEADERS
    assert list(stored["Metadata"].values()) == ["7"]
    assert bucket.client.get_object_tagging(Bucket=bucket.name, Key="a")["TagSet"] == [{"Key": "team", "Value": "ads"}]
    assert (bucket.head("b")["ContentLanguage"], bucket.head("c")["ContentType"]) == ("de", "text/html")
    with pytest.raises(ValueError):
        data.open("/data/d", "wb", ServerSideEncryption="AES256")
    with pytest.warns(RuntimeWarning):
        data.pipe("/data/d", b"", Unknown="option")


def test_read_statistics(call):  # noqa: F811
    statistics = call(ReadStatistics, cache_bytes=1, store_bytes=2)
    assert (statistics.cache_bytes, statistics.store_bytes) == (1, 2)
    assert isinstance(read_statistics(), ReadStatistics)


@pytest.mark.parametrize("style", ["names", "positions"])
@pytest.mark.full
def test_accelerate(s3_python, s3_variables, bucket, style):
    bucket.put("a", b"data")
    arguments = [style, s3_variables.pop("GOOSEFS_MASTER_ADDR"), f"s3://{bucket.name}/a"]
    assert scenarios.run("release_0_5.accelerate", *arguments, python=s3_python, environment=s3_variables) == "done"


@pytest.mark.full
def test_the_launcher(s3_python, s3_variables, bucket):
    bucket.put("a", b"data")
    code = f"import release_0_5; release_0_5.read_from_cache('s3://{bucket.name}/a')"
    with scenarios.launch([s3_python, "-B", "-m", "goosefs_io", "run", "-c", code], s3_variables) as process:
        assert scenarios.finish(process) == "done"
