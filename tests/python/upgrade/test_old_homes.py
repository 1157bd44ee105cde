"""`goosefs mount` continues from the situations in which earlier releases have left its state and cache."""

import contextlib
import os
import re
import subprocess
import types

import pytest

from fuse.mount import why_unavailable
from fuse.test_state import has_cached_file, has_links_and_modes
from upgrade import archive, situations
from upgrade.situations import ONLY_COPY, STATE_DIRECTORY

pytestmark = pytest.mark.full


@pytest.fixture
def reopen(tmp_path, moto_server):
    """Unpacks an archive as the home directory of a user of the current binary."""
    if reason := why_unavailable():
        pytest.skip(reason)

    def unpack(family, release):
        expected = archive.unpack(situations.path(release, family), tmp_path)
        bucket = situations.restore_bucket(moto_server, expected)
        home = stack.enter_context(situations.home(os.path.abspath(os.environ["GOOSEFS_BIN"]), tmp_path, bucket))
        situations.move_in(home.account, bucket)
        return types.SimpleNamespace(home=home, user=home.account, uri=home.uri, proxy=home.proxy, bucket=bucket)

    with contextlib.ExitStack() as stack:
        yield unpack


def test_state_of_release_0_6_is_found_after_a_move(reopen):
    old = reopen("state_dir", "0.6.0")
    (old.user.home / STATE_DIRECTORY).rename(old.user.home / "large")
    mount = old.user.mount(old.uri, "--state-dir", "large", "--uid", "1001")
    assert has_links_and_modes(mount)
    assert has_cached_file(mount, old.proxy)


def test_a_file_that_was_never_uploaded_is_named_until_a_mount_can_upload_it(reopen):
    old = reopen("never_uploaded", "0.6.0")
    mount = old.user.mount(old.uri, "--read-only")
    assert '"note" was never uploaded' in mount.output
    assert (mount / "note").read_bytes() == ONLY_COPY
    old.user.cli("umount", "mnt")
    assert "never uploaded" not in old.user.mount(old.uri).output
    assert old.bucket.get("note") == ONLY_COPY


def test_a_cache_is_dropped_only_after_its_files_are_uploaded(reopen):
    old = reopen("never_uploaded", "0.6.0")
    with old.proxy.refuse("PutObject"):
        assert '"note"' in old.user.refusal("mount", old.uri, "other", "--uid", "1001")
    mount = old.user.mount(old.uri, "--uid", "1001", at="other")
    assert old.bucket.get("note") == ONLY_COPY
    assert has_links_and_modes(mount)
    assert not has_cached_file(mount, old.proxy)


def test_the_printed_command_gives_up_a_file_that_cannot_be_uploaded(reopen):
    old = reopen("never_uploaded", "0.6.0")
    flags = ["--uid", "1001", "--read-only"]
    [command] = re.findall("run: (.*)", old.user.refusal("mount", old.uri, "other", *flags))
    subprocess.run(command, shell=True, check=True)
    assert '"note" was never uploaded' in old.user.mount(old.uri, *flags, at="other").output


@pytest.mark.parametrize("release", archive.releases("put_back"))
def test_state_that_was_put_back_before_the_upgrade_gives_no_wrong_bytes(reopen, release):
    reopen("put_back", release).home.assert_only_shared_files_stay_cached("bob")


@pytest.mark.parametrize("release", archive.releases("cached"))
def test_released_state_that_is_put_back_after_the_upgrade_gives_no_wrong_bytes(reopen, release):
    home = reopen("cached", release).home
    home.copy_state("older")
    home.cache("alice")
    home.put_back("older")
    home.assert_only_shared_files_stay_cached("bob")


@pytest.mark.parametrize("release", archive.releases("cached"))
def test_released_state_keeps_its_cache_and_gains_the_protection(reopen, release):
    home = reopen("cached", release).home
    with home.mounted() as mount:
        assert not home.fetches(mount, "kept")
    # At a lower feature level, nothing would tell the two histories apart after this order of mounts.
    home.copy_state("older")
    home.cache("alice")
    home.put_back("older")
    home.cache("bob", "--cache-dir", "elsewhere")
    home.assert_only_shared_files_stay_cached("bob")
