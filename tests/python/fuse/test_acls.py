"""POSIX ACLs and the cluster's groups on a mount. teams/test_judge.py compares random cases with a local disk."""

import errno
import os
import uuid

import pytest

from conftest import eventually
from fuse.conftest import APPEND, LONG_TIMEOUTS, NO_PERIODIC_COMMITS, NO_TIMEOUTS, fails, master_calls, needs_root
from fuse.process import together
from fuse.tools import program

ANN = 47001
BOB = 47002
UNPRIVILEGED = "goosefs.security.login.username=mounter"
# The options of a Kubernetes volume.
VOLUME = "any_user,uid=0,gid=0"
pytestmark = needs_root


@pytest.fixture(autouse=True)
def acl_programs():
    program("setfacl")


@pytest.fixture
def root(shared):
    path = f"/{uuid.uuid4().hex[:8]}"
    shared.cli("fs", "mkdir", path)
    shared.cli("fs", "chmod", "777", path)
    return path


@pytest.fixture
def start_as(start_process):
    def start(mount, uid, gid=None):
        process = start_process(mount)
        process.become(uid, uid if gid is None else gid)
        return process

    return start


@pytest.mark.parametrize("options", ["allow_other", UNPRIVILEGED, VOLUME])
@pytest.mark.not_about_open
def test_programs_copy_and_show_acls(shared, root, start_mount, options):
    program("rsync")
    mount = start_mount(shared, root, f"{options},{LONG_TIMEOUTS}")
    mount.sh(f"""
        umask 077; mkdir d; echo data >d/plain
        setfacl -m u:{ANN}:rx,d:g:{BOB}:rwx d
        echo data >d/f; mkdir d/sub
        cp -a d copied
        rsync -rpA d/ synced
        mkdir unpacked; tar --acls -C d -c . | tar --acls --no-same-owner -C unpacked -x
    """)
    show = 'cd "$1"; getfacl -cn . f plain sub'
    for copy in ["copied", "synced", "unpacked"]:
        assert mount.sh(show, copy) == mount.sh(show, "d"), copy
    modes = "ls -ld d d/f d/plain d/sub | cut -d' ' -f1"
    assert mount.sh(modes).split() == ["drwxr-x---+", "-rw-rw----+", "-rw-------", "drwxrwx---+"]
    assert f"default:group:{BOB}:rwx" in shared.cli("fs", "getfacl", f"{root}/d/sub")
    mount.sh("setfacl -R -b d")
    assert mount.sh(modes).split() == ["drwx------", "-rw-------", "-rw-------", "drwx------"]


@pytest.mark.not_about_open
def test_names_without_accounts_survive_setfacl_copies_and_a_new_daemon(shared, root, start_mount):
    mount = start_mount(shared, root, f"{UNPRIVILEGED},{NO_TIMEOUTS}")
    mount.sh("echo data >f")
    # On this mount, uid 0 stands for "mounter" and not for "root".
    entries = {"user:no-ann:r--", "user:no-bob:rw-", "user:nobody:--x", "user:root:-w-", "group:no-team:r-x"}
    shared.cli("fs", "setfacl", "-m", ",".join(entries), f"{root}/f")
    value = os.getxattr(mount / "f", "system.posix_acl_access")
    mount.replace_daemon()
    os.setxattr(mount / "f", "system.posix_acl_access", value)
    mount.sh(f"setfacl -m u:{ANN}:r f; cp --preserve=mode f copy")
    for name in ["f", "copy"]:
        lines = shared.cli("fs", "getfacl", f"{root}/{name}").splitlines()
        assert {line for line in lines if line.count(":") == 2 and "::" not in line} == entries | {f"user:{ANN}:r--"}
    assert "Invalid argument" in mount.sh("! setfacl -m u:4000000001:r f 2>&1")
    assert "No space" in mount.sh("! setfacl -m $(seq -s, -f u:%g:r 50000 50040) f 2>&1")


@pytest.mark.not_about_open
def test_a_superusers_edits_and_copies_keep_an_owner_without_an_account(shared, root, start_mount):
    program("rsync")
    mount = start_mount(shared, root, f"allow_other,{NO_TIMEOUTS}")
    mount.sh("umask 077; echo old >f; mkdir -m 755 unpacked")
    shared.cli("fs", "chown", "no-alice:no-team", f"{root}/f")
    mount.sh("sed -i s/old/new/ f; cp -a f copied; rsync -a f synced; tar -c f | tar -C unpacked -x")
    for name in ["f", "copied", "synced", "unpacked/f"]:
        assert shared.cli("fs", "cat", f"{root}/{name}", user="no-alice") == "new\n"
        assert "no-team" in shared.cli("fs", "ls", f"{root}/{name}")
    assert "Invalid argument" in mount.sh("! chown 4000000001 f 2>&1")


@pytest.mark.parametrize("grant", ["chgrp {}", "setfacl -m group:{}:rw-"], ids=["owning", "named"])
@pytest.mark.not_about_open
def test_a_member_who_has_edited_a_file_loses_it_with_the_group(shared, root, start_mount, grant):
    group = f"team-{root[1:]}"
    as_ann = {"user": ANN, "group": ANN, "extra_groups": []}
    mount = start_mount(shared, root, f"allow_other,{NO_TIMEOUTS}")
    mount.sh("umask 007; echo old >f")
    shared.cli("group", "add", group, ANN)
    shared.cli("fs", *grant.format(group).split(), f"{root}/f")
    stored = mount.sh("getfacl -cn f")
    mount.sh("cp --preserve=mode f copied; sed -i s/old/new/ f", **as_ann)
    shared.cli("group", "remove", group, ANN)
    shared.cli("fs", "chown", "-R", f"{BOB}:{BOB}", root)
    for name in ["f", "copied"]:
        assert mount.sh(f"getfacl -cn {name}") == stored
        assert "Permission denied" in mount.sh(f"! cat {name} 2>&1", **as_ann)


def test_another_hosts_change_applies_to_the_next_open_of_a_cached_file(start_scratch, start_as):
    mount = start_scratch(f"allow_other,{LONG_TIMEOUTS}")
    other = start_scratch()
    other.sh(f"chmod 755 .; echo data >f; chmod 600 f; setfacl -m u:{ANN}:r f")
    ann = start_as(mount, ANN)
    assert ann.read_file("f") == b"data\n"
    with fails(errno.EACCES):
        start_as(mount, BOB, gid=0).read_file("f")
    other.sh(f"setfacl -x u:{ANN} -m u:{BOB}:r f")
    with fails(errno.EACCES):
        ann.read_file("f")


def test_an_acl_that_is_set_during_a_write_survives_the_daemon_and_the_commit(start_scratch, start_process):
    mount = start_scratch(f"allow_other,{NO_PERIODIC_COMMITS}")
    writer = start_process(mount)
    fd = writer.create("f", APPEND, b"data")
    expected = mount.sh(f"setfacl -m u:{ANN}:rw f; getfacl -n f")
    assert f"user:{ANN}:rw-" in expected
    value = writer.getxattr(fd, "system.posix_acl_access")
    mount.replace_daemon()
    assert writer.fstat(fd).st_mode & 0o070 == 0o060
    assert writer.getxattr(fd, "system.posix_acl_access") == value
    writer.close(fd)
    assert start_scratch().sh("cat f; echo new >f; getfacl -n f") == "data" + expected


@pytest.mark.not_about_open
def test_acls_cost_no_master_requests(shared, start_scratch, start_as):
    mount = start_scratch(f"allow_other,{LONG_TIMEOUTS}")
    start_scratch().sh(f"chmod 755 .; mkdir plain acl; touch plain/f acl/f; setfacl -R -m u:{ANN}:rX,o::0 acl")
    counts = []
    for path in ["plain/f", "acl/f"]:
        ann = start_as(mount, ANN)
        with master_calls(shared) as calls:
            for _ in range(10):
                ann.stat(path)
                ann.read_file(path)
        # A client asks for the masters when it connects.
        del calls["ListMasters"]
        counts.append(calls)
    assert counts[0] == counts[1] and counts[0].total() >= 10


@pytest.mark.parametrize("grant", ["chgrp -R {}", "setfacl -R -m group:{}:rwX"], ids=["owning", "named"])
def test_a_cluster_group_admits_only_its_members(shared, root, start_mount, start_as, grant):
    group = f"team-{root[1:]}"
    start_mount(shared, root).sh("umask 007; mkdir d; echo data >d/f")
    shared.cli("group", "add", group, ANN)
    shared.cli("fs", *grant.format(group).split(), f"{root}/d")
    mount = start_mount(shared, root, "allow_other")
    ann = start_as(mount, ANN)
    bob = start_as(mount, BOB)
    for _ in range(50):
        assert together((bob, "access", "d/f", os.F_OK), (ann, "read_file", "d/f")) == [False, b"data\n"]
    ann.write_file("d/new", b"mine")
    ann.write_file("d/f", b"more\n", "ab")
    assert str(ANN) not in mount.sh("getfacl -n d d/f")
    shared.cli("group", "remove", group, ANN)
    eventually(lambda: not ann.access("d", os.R_OK))


@pytest.mark.parametrize("spec", ["group:{}:---", "group::---"], ids=["named", "owning"])
@pytest.mark.needs_lookup("the kernel does not check the directories above a bound file")
def test_a_cluster_group_can_be_excluded_from_cached_data(shared, root, start_mount, start_as, spec):
    group = f"guests-{root[1:]}"
    start_mount(shared, root).sh("umask 022; mkdir d; echo data | tee f d/f")
    shared.cli("group", "add", group, ANN)
    for name in ["f", "d"]:
        shared.cli("fs", "chgrp", group if "::" in spec else "root", f"{root}/{name}")
        shared.cli("fs", "setfacl", "-m", spec.format(group), f"{root}/{name}")
    mount = start_mount(shared, root, f"allow_other,nocto,{LONG_TIMEOUTS}")
    ann = start_as(mount, ANN)
    bob = start_as(mount, BOB)
    for path in ["f", "d/f"]:
        assert bob.read_file(path) == b"data\n"
        with fails(errno.EACCES):
            ann.read_file(path)


def test_a_directory_is_usable_below_one_that_cannot_be_listed(start_scratch, start_as):
    mount = start_scratch("allow_other")
    mount.sh(f"mkdir d; setfacl -m u:{ANN}:x . -m u:{ANN}:rwx d")
    ann = start_as(mount, ANN)
    ann.write_file("d/f", b"data")
    assert ann.listdir("d") == ["f"]


def test_an_append_to_a_write_only_file_is_kept_on_an_unprivileged_mount(cluster, bucket, start_mount, start_process):
    cluster.cli("fs", "chmod", "777", "/data")
    start_mount(cluster).sh("printf old | tee own foreign; chmod 200 own; chmod 622 foreign")
    cluster.cli("fs", "chown", "mounter", "/data/own")
    writer = start_process(start_mount(cluster, options=UNPRIVILEGED))
    fd = writer.create("own", os.O_WRONLY | os.O_APPEND, b"1")
    writer.fsync(fd)
    writer.write(fd, b"2")
    with fails(errno.EACCES):
        writer.read_file("own")
    writer.close(fd)
    writer.close(writer.create("own", os.O_WRONLY, b"O"))
    with fails(errno.EACCES):
        writer.open("foreign", os.O_WRONLY | os.O_APPEND)
    writer.write_file("foreign", b"new")
    assert bucket.contents() == {"own": b"Old12", "foreign": b"new"}


@pytest.mark.not_about_open
def test_modes_are_copied_and_acls_refused_with_masters_of_release_0_3(shared, start_local, start_mount, third_binary):
    cluster = start_local(binary=third_binary)
    cluster.binary = shared.binary
    mount = start_mount(cluster, "/", "allow_other")
    assert mount.sh("umask 027; mkdir d; touch d/f; cp -a d e; stat -c %a e e/f") == "750\n640\n"
    assert "not supported" in mount.sh(f"! setfacl -m u:{ANN}:r d/f 2>&1")


@pytest.mark.not_about_open
def test_a_mount_of_release_0_3_enforces_acls_after_a_restart(start_local, start_mount, start_as, third_binary):
    cluster = start_local()
    current = cluster.binary
    cluster.binary = third_binary
    mount = start_mount(cluster, "/", f"allow_other,nocto,{LONG_TIMEOUTS}")
    mount.cli("restart", mount.path, binary=current)
    mount.sh(f"umask 022; echo data >f; setfacl -m u:{ANN}:0 f")
    assert start_as(mount, BOB).read_file("f") == b"data\n"
    with fails(errno.EACCES):
        start_as(mount, ANN).read_file("f")


@pytest.mark.not_about_open
def test_a_daemon_that_would_ignore_the_umask_does_not_take_over(scratch, third_binary):
    restart = scratch.spawn("restart", scratch.path, binary=third_binary)
    assert "the previous program runs again" in restart.communicate(timeout=60)[1]
    assert scratch.sh("umask 077; touch f; stat -c %a f") == "600\n"
