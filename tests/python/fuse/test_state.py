"""The state and cache of `goosefs mount` across identities, mount points, moves and lazy unmounts."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator

import pytest

from conftest import eventually
from fuse.account import Account
from stores.s3 import ACCESS_KEY, SECRET_KEY

PRIVATE = b"only for alice"
NOTICE = "This mount starts without its links, modes and cache"


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        key = f"aws_access_key_id={ACCESS_KEY}\naws_secret_access_key={SECRET_KEY}\n"
        (account.home / "keys").write_text(f"[alice]\n{key}[bob]\n{key}")
        account.environment["AWS_SHARED_CREDENTIALS_FILE"] = str(account.home / "keys")
        yield account


@pytest.fixture
def uri(bucket):
    bucket.put("hr/f", PRIVATE)
    return f"s3://{bucket.name}"


def fill(user, mount):
    (mount / "latest").symlink_to("hr")
    (mount / "hr").chmod(0o700)
    user.cli("fs", "load", mount / "hr/f")


def has_links_and_modes(mount):
    return (mount / "latest").is_symlink() and (mount / "hr").stat().st_mode & 0o777 == 0o700


def has_cached_file(mount, proxy):
    """Reads while the store denies that."""
    with proxy.refuse("GetObject"):
        try:
            return (mount / "hr/f").read_bytes() == PRIVATE
        except PermissionError:
            return False


@contextlib.contextmanager
def release(user, binary) -> Iterator[None]:
    link = user.home / "bin/goosefs"
    current = link.readlink()
    link.unlink()
    link.symlink_to(binary)
    yield
    link.unlink()
    link.symlink_to(current)


@contextlib.contextmanager
def unmounted_but_open(mount) -> Iterator[None]:
    directory = os.open(mount / "hr", os.O_RDONLY)
    try:
        subprocess.run(["fusermount3", "-uz", mount.path], check=True)
        yield
    finally:
        os.close(directory)
    eventually(mount.has_ended)


def test_another_line_of_fstab_does_not_read_the_first_users_cache(user, uri, proxy):
    fill(user, user.mount(uri, "-o", "uid=1001,profile=alice", at="alice"))
    user.cli("umount", "alice")

    mount = user.mount(uri, "-o", "uid=1002,profile=bob", at="bob")
    assert f"other credentials. {NOTICE}" in mount.output
    assert not has_cached_file(mount, proxy)
    user.cli("umount", "bob")

    mount = user.mount(uri, "-o", "uid=1001,profile=alice", at="elsewhere")
    assert NOTICE not in mount.output
    assert has_links_and_modes(mount)
    assert has_cached_file(mount, proxy)


def test_a_mount_point_keeps_its_modes_for_another_profile_but_none_of_its_caches(user, uri, proxy):
    first = user.mount(uri, "--profile", "alice", "--cache-dir", "first")
    fill(user, first)
    user.cli("umount", "mnt")

    mount = user.mount(uri, "--profile", "bob", "--cache-dir", "second")
    assert "starts with an empty one" in mount.output
    assert has_links_and_modes(mount)
    user.cli("umount", "mnt")

    assert not has_cached_file(user.mount(uri, "--profile", "bob", "--cache-dir", "first"), proxy)
    eventually(lambda: not first.directory("cache").exists(), what="the removal of the first cache")


def test_the_same_key_keeps_its_cache_under_another_uid(user, uri, proxy):
    fill(user, user.mount(uri))
    user.cli("umount", "mnt")
    assert has_cached_file(user.mount(uri, "--uid", "1001"), proxy)


def test_moved_state_is_found_and_a_copy_of_it_is_not_used(user, uri, proxy):
    def check(*flags):
        mount = user.mount(uri, *flags)
        assert has_links_and_modes(mount)
        assert has_cached_file(mount, proxy)
        user.cli("umount", "mnt")
        return mount.directory("state")

    mount = user.mount(uri)
    fill(user, mount)
    user.cli("umount", "mnt")
    original = mount.directory("state")
    large = original.parent.rename(user.home / "large")
    moved = large / original.name
    shutil.copytree(moved, large / "backup")
    assert check("--state-dir", large) == moved

    original.parent.mkdir()
    original.symlink_to(moved)
    assert check() == moved

    moved.rename(large / "renamed")
    message = user.refusal("mount", uri, "mnt", "--state-dir", large)
    assert str(large / "backup") in message
    assert str(large / "renamed") in message
    assert check("--state-dir", large / "renamed") == large / "renamed"


def test_a_damaged_record_costs_only_the_cache(user, uri, proxy):
    mount = user.mount(uri)
    fill(user, mount)
    user.cli("umount", "mnt")
    (mount.directory("state") / "record.json").write_text("damage")
    mount = user.mount(uri)
    assert has_links_and_modes(mount)
    assert not has_cached_file(mount, proxy)


def test_a_second_mount_announces_its_new_state(user, uri):
    first = user.mount(uri)
    assert NOTICE not in first.output
    assert f"holds the state in {first.directory('state')}. {NOTICE}" in user.mount(uri, at="second").output


@pytest.mark.full
@pytest.mark.parametrize("change", ["ln -s hr latest", "chmod 700 hr"])
def test_held_links_and_modes_stop_the_next_mount(user, uri, change):
    old = user.mount(uri)
    subprocess.run(change.split(), cwd=old.path, check=True)
    with unmounted_but_open(old):
        message = user.refusal("mount", uri, "mnt")
        assert f"process {old.pids[0]}" in message
        assert "--ignore-held-state" in message
        assert NOTICE in user.mount(uri, "-o", "ignore_held_state").output
        user.cli("umount", "mnt")
    assert user.mount(uri).directory("state") == old.directory("state")


@pytest.mark.full
def test_the_refusal_does_not_wait_for_another_mount_that_hangs(user, uri, request):
    other = user.mount(uri, "-o", "attr_timeout=0", at="other")
    directory = os.open(other / "hr", os.O_RDONLY)
    request.addfinalizer(lambda: os.close(directory))
    old = user.mount(uri)
    (old / "latest").symlink_to("hr")
    frozen = other.pids
    with unmounted_but_open(old), contextlib.ExitStack() as cleanup:
        for pid in frozen:
            os.kill(pid, signal.SIGSTOP)
            cleanup.callback(os.kill, pid, signal.SIGCONT)
        assert f"process {old.pids[0]}" in user.refusal("mount", uri, "mnt")


@pytest.mark.full
def test_held_state_without_links_or_modes_gets_a_successor(user, uri):
    old = user.mount(uri)
    subprocess.run("umask 022; mkdir d; cp hr/f d", shell=True, cwd=old.path, check=True)
    with unmounted_but_open(old):
        mount = user.mount(uri)
        assert NOTICE in mount.output
        fill(user, mount)
        user.cli("umount", "mnt")
    assert has_links_and_modes(user.mount(uri))


def test_state_that_the_previous_release_holds_stops_the_next_mount(user, uri, old_binary):
    with release(user, old_binary):
        old = user.mount(uri)
        fill(user, old)
    with unmounted_but_open(old):
        assert f"process {old.pids[0]}" in user.refusal("mount", uri, "mnt")
