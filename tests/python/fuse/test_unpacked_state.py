"""A mount serves the right bytes although its cache's list of leaderships was replaced or lost."""

import shutil
import subprocess

import pytest

from fuse.test_put_back import FILES, home  # noqa: F401
from fuse.test_state import release


def files_of(directory):
    return {name: data for name, data in FILES.items() if name.startswith(directory)}


def fetch(home, directory):
    home.cache(directory)


def write(home, directory):
    with home.mounted() as mount:
        for name, data in files_of(directory).items():
            (mount / name).write_bytes(data)


def archive(home, name):
    subprocess.run(["tar", "-cf", name, ".goosefs", ".cache"], cwd=home.account.home, check=True)


def unpack(home, name):
    """Replaces the state, and adds the archive's blocks to the cache."""
    shutil.rmtree(home.state)
    subprocess.run(["tar", "-xf", name], cwd=home.account.home, check=True)


def mix_two_histories(home, cache):
    home.cache("kept")
    archive(home, "first.tar")
    cache(home, "alice")
    archive(home, "second.tar")
    unpack(home, "first.tar")
    cache(home, "bob")
    unpack(home, "second.tar")


@pytest.mark.parametrize("cache", [fetch, write])
def test_two_archives_that_are_unpacked_over_one_cache_give_no_wrong_bytes(home, cache):
    mix_two_histories(home, cache)
    home.assert_only_shared_files_stay_cached("alice")


def test_blocks_that_the_previous_release_has_fetched_are_checked_by_their_version(home, old_binary):
    with release(home.account, old_binary):
        mix_two_histories(home, fetch)
    home.assert_only_shared_files_stay_cached("alice")


@pytest.mark.parametrize("cache", [fetch, write])
def test_a_cache_whose_temporary_files_were_deleted_gives_no_wrong_bytes(home, cache):
    home.cache("kept")
    home.copy_state("older")
    cache(home, "alice")
    [leaderships] = (home.account.home / ".cache").rglob("*.tmp")
    home.put_back("older")
    # The ids are issued again before the cache is back.
    with home.mounted("--cache-dir", "elsewhere") as mount:
        for name, data in files_of("bob").items():
            if cache is write:
                (mount / name).write_bytes(data)
        home.account.cli("fs", "ls", mount / "bob")
    leaderships.unlink()
    home.assert_only_shared_files_stay_cached("bob")


def test_renamed_files_stay_cached_although_their_version_changes(home, bucket):
    upload = bucket.client.create_multipart_upload(Bucket=bucket.name, Key="parts/model")
    where = {"Bucket": bucket.name, "Key": "parts/model", "UploadId": upload["UploadId"]}
    data = FILES["alice/0"]
    part = bucket.client.upload_part(**where, PartNumber=1, Body=data)
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    etag = bucket.client.complete_multipart_upload(**where, MultipartUpload=parts)["ETag"]
    with home.mounted() as mount:
        home.account.cli("fs", "load", mount / "parts")
        (mount / "parts").rename(mount / "moved")
    assert bucket.client.head_object(Bucket=bucket.name, Key="moved/model")["ETag"] != etag

    with home.mounted() as mount:
        home.proxy.clear()
        assert (mount / "moved/model").read_bytes() == data
        assert home.proxy.requests("GetObject") == []
