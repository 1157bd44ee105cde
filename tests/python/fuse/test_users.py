"""Callers whose ids have no names on the host, as in containers."""

import contextlib
import errno
import grp
import os
import uuid

import pytest

from fuse.conftest import LONG_TIMEOUTS, NOBODY, fails, needs_root

USER, TEAM = 45678, 34567
pytestmark = needs_root


@pytest.fixture
def start_user(start_process):
    def start(mount, gid=USER, groups=()):
        process = start_process(mount)
        process.become(USER, gid, groups)
        return process

    return start


def make_team_directory(mount):
    mount.sh(f"chmod 755 .; mkdir team; echo data >team/f; chown -R 0:{TEAM} team; chmod 2770 team; chmod 660 team/f")


@pytest.mark.parametrize(
    ("gid", "groups"),
    [(TEAM, []), (USER, [TEAM]), (USER, [*range(30_000, 30_100), TEAM])],
    ids=["own", "extra", "many"],
)
def test_a_process_has_the_access_of_its_groups(start_scratch, start_user, gid, groups):
    mount, other = start_scratch("allow_other"), start_scratch()
    make_team_directory(other)
    member = start_user(mount, gid, groups)
    assert (member.listdir("team"), member.read_file("team/f")) == (["f"], b"data\n")
    member.write_file("team/f", b"more\n", "ab")
    member.write_file("team/new", b"mine")
    member.mkdir("team/d")
    member.rename("team/new", "team/d/new")
    assert other.sh("stat -c %u:%g team/d team/d/new; cat team/f") == f"{USER}:{TEAM}\n" * 2 + "data\nmore\n"


def test_nobody_is_not_the_owner_of_an_unknown_users_cached_file(shared, start_mount, start_process):
    root = f"/{uuid.uuid4().hex[:8]}"
    shared.cli("fs", "mkdir", root)
    mount = start_mount(shared, root, "allow_other")
    mount.sh("chmod 755 .; echo secret >f; chmod 640 f")
    shared.cli("fs", "chown", "no-such-user:no-such-group", f"{root}/f")
    assert (mount / "f").read_bytes() == b"secret\n"
    for uid, gid in [(NOBODY["user"], USER), (USER, NOBODY["group"])]:
        process = start_process(mount)
        process.become(uid, gid)
        with fails(errno.EACCES):
            process.read_file("f")


@pytest.mark.parametrize(
    "change", ["true", "chown 0:0 log", "mkdir -m 700 old; mv log old"], ids=["write-only", "chown", "moved"]
)
@pytest.mark.parametrize("flags", [os.O_APPEND, 0], ids=["append", "patch"])
def test_an_open_file_keeps_its_access(start_scratch, start_user, change, flags):
    mount, other = start_scratch("allow_other"), start_scratch()
    other.sh(f"chmod 755 .; printf old >log; chown 0:{USER} log; chmod 620 log")
    writer = start_user(mount)
    fd = writer.create("log", os.O_WRONLY | flags, b"N")
    other.sh(change)
    writer.close(fd)
    assert other.sh("find . -name log -exec cat {} +") == ("oldN" if flags else "Nld")
    with fails(errno.EACCES, errno.ENOENT):
        writer.read_file("log")


def test_groups_belong_to_the_process_and_not_to_its_user(start_scratch, start_user):
    mount, other = start_scratch(f"allow_other,{LONG_TIMEOUTS}"), start_scratch()
    make_team_directory(other)
    member, outsider = start_user(mount, groups=[TEAM]), start_user(mount)
    (other / "team").chmod(0o777)
    member.mkdir("team/first")
    # The kernel still has the old mode, so only the master can refuse.
    outsider.stat("team")
    (other / "team").chmod(0o770)
    with fails(errno.EACCES):
        outsider.mkdir("team/refused")
    member.mkdir("team/second")
    with fails(errno.EACCES):
        outsider.read_file("team/f")


def test_an_open_file_keeps_its_groups_when_the_daemon_is_killed(start_scratch, start_user):
    mount = start_scratch("allow_other")
    make_team_directory(mount)
    member = start_user(mount, groups=[TEAM])
    fd = member.create("team/f", os.O_WRONLY | os.O_APPEND, b"more\n")
    mount.replace_daemon()
    member.close(fd)
    assert (start_scratch() / "team/f").read_bytes() == b"data\nmore\n"


@pytest.mark.parametrize("is_authorized", [True, False])
def test_only_a_proxy_user_may_assert_groups(start_local, start_mount, start_user, is_authorized):
    proxy_user = "mounter" if is_authorized else "someone-else"
    cluster = start_local({f"goosefs.master.security.impersonation.{proxy_user}.users": "*"})
    other = start_mount(cluster, "/")
    make_team_directory(other)
    mount = start_mount(cluster, "/", "allow_other,goosefs.security.login.username=mounter")
    with contextlib.nullcontext() if is_authorized else fails(errno.EACCES):
        start_user(mount, groups=[TEAM]).write_file("team/new", b"data")
    assert (other / "team/new").exists() == is_authorized


def test_a_process_in_the_supergroup_is_an_ordinary_user(start_local, start_mount, start_user):
    supergroup = grp.getgrgid(65534)
    cluster = start_local({"goosefs.security.authorization.permission.supergroup": supergroup.gr_name})
    other = start_mount(cluster, "/")
    other.sh("chmod 755 .; mkdir -m 777 d")
    mount = start_mount(cluster, "/", f"allow_other,{LONG_TIMEOUTS}")
    for process in [start_user(mount, gid=supergroup.gr_gid), start_user(mount, groups=[supergroup.gr_gid])]:
        (mount / "d").chmod(0o777)
        process.mkdir("d/allowed")
        process.rmdir("d/allowed")
        # The kernel still has the old mode, so only the master can refuse.
        process.stat("d")
        (other / "d").chmod(0o755)
        with fails(errno.EACCES):
            process.mkdir("d/refused")


def test_uid_and_gid_present_the_mount_as_one_users(start_scratch, start_user):
    mount, other = start_scratch(f"allow_other,uid={USER},gid={TEAM}"), start_scratch("attr_timeout=0")
    other.sh("mkdir -m 700 d; echo data >d/f; chmod 600 d/f; chown 123:456 d/f; ln -s f d/link")
    user = start_user(mount)
    assert user.read_file("d/link") == b"data\n"
    user.write_file("d/new", b"mine")
    user.chmod("d/f", 0o640)
    assert set(mount.sh("find . -printf '%U:%G\n'").split()) == {f"{USER}:{TEAM}"}
    assert other.sh("stat -c %u d/new; stat -c %u:%g:%a d/f") == f"{os.geteuid()}\n123:456:640\n"
