"""A private directory that S3 requests have emptied stays private when a program creates it again."""

import getpass
import os

import pytest

from fuse.conftest import NO_TIMEOUTS, NOBODY, needs_root
from s3.gateway import Endpoint, fails, listed, local_port, read
from s3.test_rights import empty

pytestmark = [pytest.mark.shared_cluster, pytest.mark.not_about_open]


@pytest.fixture
def emptied(cluster):
    """Makes /data/hr private, and deletes its marker. The result asserts that it is back, and excludes a guest."""

    def client(user):
        return Endpoint.create_key(cluster.cli, local_port(cluster), user).client()

    def prepare(owner, mode):
        cluster.cli("fs", "chmod", "777", "/data")
        cluster.cli("fs", "mkdir", "/data/hr")
        cluster.cli("fs", "chown", owner, "/data/hr")
        cluster.cli("fs", "chmod", mode, "/data/hr")
        before = cluster.cli("fs", "getfacl", "/data/hr")
        admin = client(getpass.getuser())
        empty(admin, "hr/")
        assert listed(admin, Delimiter="/") == ([], [])

        def check():
            assert read(admin, "hr/f") == b"secret"
            with fails("AccessDenied"):
                read(client("guest"), "hr/f")
            assert cluster.cli("fs", "getfacl", "/data/hr") == before

        return check

    return prepare


@pytest.fixture
def source(tmp_path):
    (tmp_path / "hr").mkdir(0o755)
    (tmp_path / "hr/f").write_bytes(b"secret")
    return tmp_path / "hr"


@pytest.mark.parametrize("command", ["mkdir -p", "mkdir", "copyFromLocal", "cp -R", "distributedCp"])
def test_a_command_does_not_reopen_an_emptied_private_directory(cluster, emptied, source, command):
    check = emptied("alice", "700")
    assert cluster.run("fs", "mkdir", "-p", "/data/hr", user="guest").returncode == 1
    if command.startswith("mkdir"):
        cluster.cli("fs", *command.split(), "/data/hr", user="alice")
        cluster.cli("fs", "copyFromLocal", source / "f", "/data/hr/f", user="alice")
    elif command == "copyFromLocal":
        cluster.cli("fs", command, source, "/data/hr", user="alice")
    else:
        template = f"/{source.parent.name}"
        cluster.cli("fs", "copyFromLocal", source, template)
        cluster.cli("fs", *command.split(), template, "/data/hr", user="alice")
    check()


def test_another_user_cannot_take_the_name_of_an_emptied_private_directory(cluster, emptied, source):
    check = emptied("alice", "700")
    guest = Endpoint.create_key(cluster.cli, local_port(cluster), "guest").client()
    with fails("AccessDenied"):
        guest.put_object(Bucket="data", Key="hr", Body=b"x")
    cluster.cli("fs", "mkdir", "/data/mine", user="guest")
    assert cluster.run("fs", "mv", "/data/mine", "/data/hr", user="guest").returncode == 1
    cluster.cli("fs", "copyFromLocal", source, "/data/hr", user="alice")
    check()


@needs_root
@pytest.mark.parametrize("script", ["mkdir -p hr; cp $1/f hr", "cp -r $1 hr"])
def test_a_mount_does_not_reopen_an_emptied_private_directory(cluster, emptied, source, start_mount, script):
    check = emptied("alice:daemon", "750")
    mount = start_mount(cluster, options=f"allow_other,{NO_TIMEOUTS}")
    assert "Permission denied" in mount.sh("! mkdir hr 2>&1", **NOBODY)
    mount.sh(f"umask 022; {script}", source)
    check()


def test_a_request_for_an_owner_only_directory_gets_no_shared_one(cluster, emptied, mount):
    emptied("alice", "750")
    os.mkdir(mount / "hr", 0o700)
    assert cluster.run("fs", "ls", "/data/hr", user="alice").returncode == 1
