"""A mount whose state was put back from a copy never serves one file's bytes for another."""

import contextlib
import shutil
import subprocess

import pytest

from fuse.account import Account
from fuse.test_state import release

# The files of each directory have the same lengths, and take their ids in the same order. Some are too large for packs.
FILES = {
    f"{directory}/{number}": f"{directory:>6}{number:02}".encode() * (25_000 if number < 6 else 100)
    for directory in ["kept", "alice", "bob"]
    for number in range(12)
}


class Home:
    """An account that mounts one bucket, and keeps copies of its state."""

    def __init__(self, account, uri, proxy):
        self.account = account
        self.uri = uri
        self.proxy = proxy
        self.state = account.home / ".goosefs"

    @contextlib.contextmanager
    def mounted(self, *flags):
        yield self.account.mount(self.uri, *flags)
        self.account.cli("umount", "mnt")

    def fetches(self, mount, directory):
        """Checks the files of a directory, and returns whether the store has sent any."""
        names = [name for name in FILES if name.startswith(directory)]
        self.proxy.clear()
        self.account.cli("fs", "ls", mount / directory)
        assert [name for name in names if (mount / name).read_bytes() != FILES[name]] == []
        return bool(self.proxy.requests("GetObject"))

    def cache(self, directory, *flags):
        with self.mounted(*flags) as mount:
            self.fetches(mount, directory)
            self.account.cli("fs", "load", mount / directory)

    def copy_state(self, name):
        subprocess.run(["cp", "-a", self.state, self.account.home / name], check=True)

    def put_back(self, name):
        shutil.rmtree(self.state)
        subprocess.run(["cp", "-a", self.account.home / name, self.state], check=True)

    def assert_only_shared_files_stay_cached(self, directory):
        with self.mounted() as mount:
            self.fetches(mount, directory)
            assert not self.fetches(mount, "kept")


@pytest.fixture
def home(tmp_path, bucket, proxy):
    for name, data in FILES.items():
        bucket.put(name, data)
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        yield Home(account, f"s3://{bucket.name}", proxy)


def test_a_copy_that_was_taken_while_mounted(home):
    with home.mounted() as mount:
        home.account.cli("fs", "load", mount / "kept")
        home.copy_state("older")
        home.account.cli("fs", "load", mount / "alice")
    home.put_back("older")
    home.assert_only_shared_files_stay_cached("bob")


def test_the_older_state_is_used_with_another_cache_first(home):
    home.cache("kept")
    home.copy_state("older")
    home.cache("alice")
    home.put_back("older")
    home.cache("bob", "--cache-dir", "elsewhere")
    home.assert_only_shared_files_stay_cached("bob")


def test_the_newer_state_is_put_back_after_the_older_one(home):
    home.cache("kept")
    home.copy_state("older")
    home.cache("alice")
    home.copy_state("newer")
    home.put_back("older")
    home.cache("bob")
    home.put_back("newer")
    home.assert_only_shared_files_stay_cached("alice")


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


@pytest.mark.parametrize("is_upgraded_first", [True, False], ids=["after the upgrade", "before the upgrade"])
def test_a_copy_of_the_previous_release_is_put_back(home, old_binary, is_upgraded_first):
    with release(home.account, old_binary):
        home.cache("kept")
        home.copy_state("older")
    with contextlib.nullcontext() if is_upgraded_first else release(home.account, old_binary):
        home.cache("alice")
    home.put_back("older")
    home.assert_only_shared_files_stay_cached("bob")
