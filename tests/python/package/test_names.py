"""URLs, listings, renames, settings and errors."""

import errno
import os
import socket
from unittest import mock

import fsspec
import pyarrow.dataset
import pytest
from goosefs_io import GooseFileSystem

from package import scenarios
from stores.listings import Listed, serve


@pytest.mark.parametrize(
    ("given", "stripped", "parent"),
    [
        ("gfs:///a//b/", "/a/b", "/a"),
        ("a/./b#?%20", "/a/b#?%20", "/a"),
        ("gfs://", "/", "/"),
        ("gfs://m/a", "m:/a", "m:"),
        ("gfs://m1:1,m2:2/", "m1:1,m2:2", "m1:1,m2:2"),
    ],
)
def test_paths_keep_their_host(given, stripped, parent):
    assert GooseFileSystem._strip_protocol([given, stripped, f"gfs://{stripped}"]) == [stripped] * 3
    assert GooseFileSystem._parent(given) == parent


def test_a_url_can_be_rebuilt_from_a_listing(url):
    fs, path = fsspec.url_to_fs(url)
    fs.pipe(f"{path}/dir/ü #1", b"data")
    assert [f"gfs://{name}" for name in fs.glob(f"{path}/*/*")] == [f"{url}/dir/ü #1"]
    assert fs.ls(f"{url}/dir/ü #1", detail=True) == [fs.info(f"{url}/dir/ü #1")]


def test_a_listing_has_all_pages(fs, local, tmp_path):
    directory = local.store / tmp_path.name
    directory.mkdir()
    names = [f"{number:04}" for number in range(1001)]
    for name in names:
        (directory / name).touch()
    assert fs.ls(f"/{directory.name}") == [f"/{directory.name}/{name}" for name in names]


def test_errors_have_the_class_and_number_of_a_local_file_system(fs, root):
    fs.pipe(f"{root}/file", b"data")
    for call, path, kind, number in [
        (fs.open, f"{root}/missing", FileNotFoundError, errno.ENOENT),
        (fs.rm, f"{root}/missing", FileNotFoundError, errno.ENOENT),
        (fs.open, root, IsADirectoryError, errno.EISDIR),
        (fs.mkdir, root, FileExistsError, errno.EEXIST),
        (fs.mkdir, f"{root}/file/below", NotADirectoryError, errno.ENOTDIR),
        (fs.rmdir, f"{root}/file", NotADirectoryError, errno.ENOTDIR),
        (fs.rmdir, root, OSError, errno.ENOTEMPTY),
        (fs.info, f"{root}/{'n' * 5000}", OSError, errno.ENAMETOOLONG),
    ]:
        with pytest.raises(kind) as caught:
            call(path)
        assert caught.value.errno == number, caught.value
    with pytest.raises(ValueError, match="not a GooseFS path"):
        GooseFileSystem._strip_protocol("s3://bucket/key")
    with pytest.raises(ValueError, match="in place"):
        fs.open(f"{root}/file", "r+b")


def test_a_rename_replaces_files_and_moves_into_directories(fs, root):
    fs.pipe({f"{root}/a[1]": b"new", f"{root}/a1": b"other", f"{root}/b": b"old"})
    fs.mv(f"{root}/a[1]", f"{root}/b")
    fs.mv(f"{root}/b", f"{root}/dir/")
    fs.mv(f"{root}/a*", f"{root}/dir")
    fs.mv(f"{root}/dir", f"{root}/moved")
    assert fs.cat(root, recursive=True) == {f"{root}/moved/a1": b"other", f"{root}/moved/b": b"new"}


def test_the_umask_keeps_another_user_out(fs, root, local):
    previous = os.umask(0o077)
    try:
        fs.pipe(f"{root}/secret", b"data")
        fs.mkdir(f"{root}/private")
        fs.pipe(f"{root}/a/b/file", b"data")
    finally:
        os.umask(previous)
    assert fs.info(f"{root}/secret")["mode"] == 0o600
    assert [fs.info(f"{root}/{parent}")["mode"] for parent in ["a", "a/b"]] == [0o700, 0o700]
    other = GooseFileSystem(local.address, {"goosefs.security.login.username": "nobody"})
    for call, argument in [(other.open, f"{root}/secret"), (other.read_many, [f"{root}/secret"]), (other.find, root)]:
        with pytest.raises(PermissionError):
            call(argument)
    assert other.glob(f"{root}/*/*") == []


def test_wrong_settings_are_reported(local):
    with pytest.raises(ValueError, match=r"block\.size.*storage options"):
        GooseFileSystem(local.address, {"goosefs.user.block.size.bytes.default": "large"}).ls("/")
    with pytest.raises(TypeError, match="settings"):
        GooseFileSystem(local.address, **{"goosefs.security.login.username": "ann"})


def test_the_site_file_supplies_tls_and_a_token_to_parent_and_child(secured):
    environment = secured.token_user("ann").site.environment
    assert scenarios.run("forks.print_owners", f"gfs://{secured.home('ann')}", environment=environment) == "ann ann"


def test_a_pattern_with_one_match_moves_into_a_directory(fs, root):
    for name in ["1.csv", "2.csv"]:
        fs.pipe(f"{root}/in/{name}", b"data")
        fs.mv(f"{root}/in/*.csv", f"{root}/done")
    assert fs.find(root) == [f"{root}/done/1.csv", f"{root}/done/2.csv"]


def test_a_namespace_in_the_place_of_the_host_is_explained(local):
    unknown = socket.gaierror(socket.EAI_NONAME, "unknown name")
    with (
        mock.patch("socket.getaddrinfo", side_effect=unknown),
        pytest.raises(ConnectionError, match="gfs:///localhost/"),
    ):
        GooseFileSystem(settings={"goosefs.master.rpc.port": local.address.split(":")[1]}).ls("gfs://localhost/x")


def test_pyarrow_takes_a_path_without_the_leading_slash(fs, root):
    fs.pipe(f"{root}/part/1.csv", b"n\n1\n")
    assert pyarrow.dataset.dataset(root[1:], format="csv", filesystem=fs).count_rows() == 1


def test_a_url_can_be_chained_with_a_block_cache(fs, url, tmp_path):
    fs.pipe(f"{url}/file", b"data")
    for _ in range(2):
        with fsspec.open(f"blockcache::{url}/file", blockcache={"cache_storage": str(tmp_path)}) as file:
            assert file.read() == b"data"


def test_large_checkpoints_are_dated_by_their_objects(cluster, proxy):
    years = {"checkpoint-1000": 2023, "checkpoint-800": 2021, "checkpoint-900": 2022}
    times = {name: f"{year}-06-01T00:00:00.000Z" for name, year in years.items()}
    serve(proxy, [Listed(f"run/{name}/{n:04}", modified=time) for name, time in times.items() for n in range(1000)])
    fs = GooseFileSystem(cluster.address)
    assert fs.modified("/data/run/checkpoint-800").year == 2021
    by_age = sorted(fs.ls("/data/run", detail=True), key=lambda entry: entry["mtime"])
    assert [entry["name"].rpartition("-")[2] for entry in by_age] == ["800", "900", "1000"]
