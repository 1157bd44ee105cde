"""Programs written against the package of release 0.4.0. They are frozen: if one fails, fix the package.

They do not cover files that only a finaliser closes.
"""

import asyncio
import errno
import gzip
import pickle
import time

import fsspec
import pytest
from goosefs_io import DiscardedFileWarning, GooseFileSystem, ReadableFile, WritableFile
from goosefs_io.aio import AsyncFile, AsyncFileSystem

from package import scenarios

SETTINGS = {"goosefs.user.master.polling.timeout": "2min"}


@pytest.fixture(params=["names", "positions"])
def call(request):
    """Calls a function with arguments by name, or by position in the order in which they are written."""
    if request.param == "names":
        return lambda function, **arguments: function(**arguments)
    return lambda function, **arguments: function(*arguments.values())


def test_connections_and_urls(call, local, root, url):
    fs = pickle.loads(pickle.dumps(call(GooseFileSystem, masters=local.address, settings=SETTINGS)))
    assert call(fs.unstrip_protocol, name=root) == f"gfs://{local.address}{root}"
    with fsspec.open(f"{url}/a", "w", settings=SETTINGS) as file:
        file.write("text")
    assert fs.ls(url) == [f"{local.address}{root}/a"]
    assert fs.ls(f"gfs://{root}") == [f"{root}/a"]
    assert isinstance(fsspec.filesystem("gfs", masters=local.address), GooseFileSystem)


def test_lookups(call, fs, root):
    path = f"{root}/d/a"
    fs.pipe(path, b"12345")
    entry = call(fs.info, path=path)
    assert (entry["name"], entry["type"], entry["size"]) == (path, "file", 5)
    assert call(fs.ls, path=f"{root}/d", detail=True)[0]["size"] == 5
    assert [call(check, path=path) for check in [fs.exists, fs.isfile, fs.isdir]] == [True, True, False]
    assert call(fs.modified, path=path).timestamp() == pytest.approx(entry["mtime"], abs=0.001)
    assert call(fs.created, path=path).timestamp() == pytest.approx(entry["created"], abs=0.001)
    assert entry["mtime"] == pytest.approx(time.time(), abs=3600), "times are in seconds"
    assert list(call(fs.walk, path=root, maxdepth=1, topdown=True, on_error="raise")) == [(root, ["d"], [])]
    assert call(fs.glob, path=f"{root}/**/a", maxdepth=2) == [path]
    with pytest.raises(FileNotFoundError) as raised:
        fs.info(f"{root}/missing")
    assert raised.value.errno == errno.ENOENT


def test_changes_of_names(call, fs, root):
    call(fs.mkdir, path=f"{root}/d/empty", create_parents=True)
    call(fs.makedirs, path=f"{root}/d", exist_ok=True)
    with pytest.raises(FileExistsError):
        fs.makedirs(f"{root}/d")
    call(fs.pipe_file, path=f"{root}/d/a", value=b"kept", mode="create")
    call(fs.touch, path=f"{root}/d/a", truncate=False)
    call(fs.cp_file, path1=f"{root}/d/a", path2=f"{root}/d/b")
    call(fs.rm_file, path=f"{root}/d/a")
    call(fs.rmdir, path=f"{root}/d/empty")
    call(fs.mv, path1=f"{root}/d", path2=f"{root}/e", recursive=True, maxdepth=None)
    assert fs.ls(f"{root}/e") == [f"{root}/e/b"]
    assert fs.cat(f"{root}/e/b") == b"kept"
    call(fs.rm, path=f"{root}/e", recursive=True, maxdepth=None)
    assert fs.ls(root) == []


def test_batched_reads(call, fs, root):
    path = f"{root}/a[1]"
    missing = f"{root}/missing"
    fs.pipe_file(path, b"012345")
    assert call(fs.cat_file, path=path, start=1, end=-1) == b"1234"
    assert call(fs.cat, path=[path, missing], recursive=False, on_error="omit", start=0, end=2) == {path: b"01"}
    ranges = call(fs.cat_ranges, paths=[path, path], starts=[0, -2], ends=[3, None], max_gap=10, on_error="raise")
    assert ranges == [b"012", b"45"]
    assert isinstance(fs.cat_ranges([missing], 0, 1)[0], FileNotFoundError)
    assert call(fs.read_many, paths=[path, path]) == [b"012345"] * 2
    with pytest.raises(FileNotFoundError):
        fs.read_many([path, missing])


def test_compressed_files(call, fs, root):
    with call(fs.open, path=f"{root}/a.gz", mode="wb", block_size=1, cache_options={}, compression="infer") as file:
        file.write(b"packed")
    assert gzip.decompress(fs.cat(f"{root}/a.gz")) == b"packed"


def test_readable_files(fs, root):
    fs.pipe(f"{root}/a", b"line\nrest")
    buffer = bytearray(2)
    with fs.open(f"{root}/a", cache_type="none") as file:
        assert isinstance(file, ReadableFile) and file.seekable()
        assert (file.path, file.size) == (f"{root}/a", 9)
        assert file.readline() == b"line\n"
        assert file.peek(1).startswith(b"r")
        assert pickle.loads(pickle.dumps(file)).read() == b"rest"
        assert file.readinto(buffer) == 2 and buffer == b"re"
        assert file.seek(-1, 2) == file.tell() == 8
        assert file.read1() == b"t"


def test_a_file_is_published_by_close_commit_or_its_transaction(fs, root):
    path = f"{root}/a"
    with fs.open(path, "xb") as file:
        assert isinstance(file, WritableFile)
        assert (file.path, file.mode) == (path, "xb")
        assert file.write(b"one") == file.tell() == 3
        file.flush()
        assert not fs.exists(path)
    with pytest.raises(FileExistsError):
        fs.open(path, "xb")
    file = fs.open(path, "ab")
    file.write(b" two")
    file.commit()
    with fs.transaction:
        fs.pipe(path, b"three")
        assert fs.cat(path) == b"one two"
    assert fs.cat(path) == b"three"


def test_a_failed_or_discarded_save_keeps_the_old_file(fs, root):
    path = f"{root}/a"
    fs.pipe(path, b"old")
    with pytest.raises(KeyError), fs.open(path, "wb") as file:
        file.write(b"failed")
        raise KeyError
    with fs.open(path, "wb") as file:
        file.write(b"discarded")
        file.discard()
    file = fs.open(path, "wb")
    with pytest.warns(DiscardedFileWarning):
        try:
            raise KeyError
        except KeyError:
            file.close()
    assert issubclass(DiscardedFileWarning, RuntimeWarning)
    assert fs.cat(path) == b"old"


def test_asyncio(call, local, root):
    fs = pickle.loads(pickle.dumps(call(AsyncFileSystem, masters=local.address, settings=SETTINGS)))
    path = f"{root}/d/a"

    async def main():
        await fs.makedirs(f"{root}/d")
        await fs.pipe_file(path, b"1\n")
        async with call(fs.open, path=path, mode="ab") as file:
            await file.write(b"23")
        async with fs.open(path) as file:
            assert isinstance(file, AsyncFile)
            assert await file.readline() == b"1\n"
            assert await file.readinto(bytearray(1)) == 1
            assert await file.seek(0) == file.tell() == 0
            assert await file.read() == await fs.cat(path) == await fs.cat_file(path) == b"1\n23"
        assert await fs.read_many([path]) == await fs.cat_ranges([path], 0, 4) == [b"1\n23"]
        assert await fs.ls(f"{root}/d") == await fs.find(root) == await fs.glob(f"{root}/*/*") == [path]
        await fs.copy(path, f"{root}/b")
        await fs.mv(f"{root}/b", f"{root}/c")
        await fs.rm(path)
        assert not await fs.exists(path)
        assert (await fs.info(f"{root}/c"))["size"] == 4

    asyncio.run(main())
    assert fs.sync.cat(f"{root}/c") == b"1\n23"


@pytest.mark.full
def test_pytorch(data_python, local, url):
    environment = {"GOOSEFS_MASTER_ADDR": local.address}
    assert scenarios.run("release_0_4.train", url, python=data_python, environment=environment) == "done"
