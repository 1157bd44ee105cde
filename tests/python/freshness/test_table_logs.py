"""Listings and lookups in the log of a table are current, unless the freshness is `never`."""

import ctypes
import errno
import os

import pytest

from freshness.readers import LONG_TIMEOUTS, contents, put_files, start_readers

COMMITS = {
    "_delta_log": "{:020}.json",
    ".hoodie": "2024010100000000{}.commit",
    "metadata": "v{}.metadata.json",
    "_versions": "{}.manifest",
    "snapshot": "snapshot-{}",
}
DURATION = ["--freshness", "1h"]
AT_FDCWD = -100
RENAME_NOREPLACE = 1

delta_commit = COMMITS["_delta_log"].format


@pytest.fixture
def readers(start_cluster, connect, start_mount, flags):
    return start_readers(start_cluster(flags=flags), connect, start_mount)


@pytest.mark.parametrize("flags", [[], DURATION], ids=["default", "duration"])
def test_listings_and_lookups_in_a_table_log_are_current(bucket, readers):
    for top in readers:
        for name, pattern in COMMITS.items():
            bucket.put(f"{top}/table{name}/{name}/{pattern.format(1)}", b"old")
    for top, reader in readers.items():
        for name, pattern in COMMITS.items():
            log = f"{top}/table{name}/{name}"
            first, second, third = map(pattern.format, [1, 2, 3])
            assert contents(reader, log) == {first: b"old"}, log

            # A listing precedes each change, so no check profits from a contradiction that the last one has found.
            bucket.put(f"{log}/{second}", b"2")
            assert reader.list(log) == [first, second], log
            bucket.put(f"{log}/{first}", b"newer")
            assert reader.read(f"{log}/{first}") == b"newer", log
            assert reader.list(log) == [first, second], log
            bucket.put(f"{log}/{third}", b"3")
            assert reader.exists(f"{log}/{third}"), log
            assert reader.list(log) == [first, second, third], log
            bucket.delete(f"{log}/{second}")
            assert not reader.exists(f"{log}/{second}"), log


@pytest.mark.parametrize(
    ("flags", "patterns"),
    [(DURATION, dict.fromkeys(["metadata", "_versions", "snapshot"], "{}.json")), (["--freshness", "never"], COMMITS)],
    ids=["ordinary", "never"],
)
def test_ordinary_directories_and_logs_under_never_stay_cached(bucket, proxy, readers, flags, patterns):
    files = {name: {pattern.format(1): b"old"} for name, pattern in patterns.items()}
    for top in readers:
        for name in patterns:
            put_files(bucket, f"{top}/{name}", files[name])
    for top, reader in readers.items():
        for name, pattern in patterns.items():
            directory = f"{top}/{name}"
            assert contents(reader, directory) == files[name], directory
            bucket.put(f"{directory}/{pattern.format(2)}", b"2")
            proxy.clear()
            assert reader.exists(f"{directory}/{pattern.format(1)}"), directory
            if top != "gateway" or "never" in flags:
                assert reader.list(directory) == list(files[name]), directory
            assert not proxy.requests("ListObjects") and not proxy.requests("HeadObject"), directory


@pytest.mark.parametrize("flags", [DURATION], ids=["duration"])
@pytest.mark.parametrize("found_by", ["listing", "lookup"])
def test_the_data_files_of_a_new_commit_are_found(bucket, readers, found_by):
    for top in readers:
        put_files(bucket, top, {"day=1/old": b"old", f"_delta_log/{delta_commit(0)}": b"0"})
    for top, reader in readers.items():
        log = f"{top}/_delta_log"
        assert reader.list(top) == ["_delta_log", "day=1"], top
        assert reader.list(f"{top}/day=1") == ["old"], top
        assert reader.list(log) == [delta_commit(0)], top

        added = dict.fromkeys(["day=1/new", "day=2/new", "new"], b"new")
        put_files(bucket, top, added)
        bucket.put(f"{log}/{delta_commit(1)}", b"1")
        if found_by == "listing":
            assert reader.list(log) == [delta_commit(0), delta_commit(1)], top
        assert reader.read(f"{log}/{delta_commit(1)}") == b"1", top
        assert {name: reader.read(f"{top}/{name}") for name in added} == added, top


@pytest.mark.parametrize(
    ("flags", "options"), [(["--readonly"], ""), ([], f"nocto,{LONG_TIMEOUTS}")], ids=["read-only", "nocto"]
)
def test_a_mount_caches_no_file_of_a_table_log(start_cluster, bucket, start_mount, flags, options):
    key = "t/_delta_log/_last_checkpoint"
    path = start_mount(start_cluster(flags=flags), options) / key
    bucket.put(key, b"1")
    assert os.listdir(path.parent) == [path.name]
    assert path.read_bytes() == b"1"
    bucket.put(key, b"10")
    assert path.stat().st_size == 2
    assert path.read_bytes() == b"10"
    bucket.put(key, b"20")
    assert path.read_bytes() == b"20"
    bucket.delete(key)
    assert not path.exists()


@pytest.mark.parametrize("flags", [[], DURATION], ids=["default", "duration"])
def test_a_commit_by_rename_on_a_mount_follows_the_bucket(start_cluster, bucket, start_mount, flags):
    mount = start_mount(start_cluster(flags=flags), LONG_TIMEOUTS)
    key = f"t/_delta_log/{delta_commit(1)}"
    staged = mount / "t/_delta_log/staged"

    def commit():
        rename = ctypes.CDLL(None, use_errno=True).renameat2
        result = rename(AT_FDCWD, bytes(staged), AT_FDCWD, bytes(mount / key), RENAME_NOREPLACE)
        return ctypes.get_errno() if result else 0

    bucket.put(f"t/_delta_log/{delta_commit(0)}", b"0")
    assert os.listdir(staged.parent) == [delta_commit(0)]
    staged.write_bytes(b"ours")
    assert not (mount / key).exists()
    bucket.put(key, b"theirs")
    assert commit() == errno.EEXIST
    assert bucket.get(key) == b"theirs"
    bucket.delete(key)
    assert commit() == 0
    assert bucket.get(key) == b"ours"
    bucket.delete(key)
    assert not (mount / key).exists()
