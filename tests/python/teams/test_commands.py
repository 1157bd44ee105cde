"""The `fs` commands on ACLs, special mode bits, private files and unreadable directories."""

import errno
import json
import os
import struct

import pytest

pytestmark = pytest.mark.shared_cluster


@pytest.fixture
def shell(cluster):
    """Runs an `fs` command line that must succeed."""
    return lambda line, **options: cluster.cli("fs", *line.split(), **options)


@pytest.fixture
def rights(shell):
    return lambda path: json.loads(shell(f"getfacl --json {path}"))


@pytest.fixture(autouse=True)
def umask():
    previous = os.umask(0o022)
    yield
    os.umask(previous)


def test_setfacl_edits_and_getfacl_shows_the_acls(shell, rights):
    shell("touch /data/d/f")
    shell("chown -R ann:red /data/d")
    shell("chmod 3750 /data/d")
    shell("setfacl -R -m u:bob:rwX -m d:g:blue:r /data/d")
    shell("setfacl -m mask::r-x /data/d")
    assert shell("getfacl /data/d") == (
        "# file: /data/d\n# owner: ann\n# group: red\n# flags: -st\n"
        "user::rwx\nuser:bob:rwx\t#effective:r-x\ngroup::r-x\nmask::r-x\nother::---\n"
        "default:user::rwx\ndefault:group::r-x\ndefault:group:blue:r--\ndefault:mask::r-x\ndefault:other::---\n\n"
    )
    assert rights("/data/d/f")["acl"] == ["user::rw-", "user:bob:rw-", "group::r--", "mask::rw-", "other::r--"]
    assert [line.split()[0] for line in shell("ls -R /data").splitlines()] == ["drwxr-s--T+", "-rw-rw-r--+"]
    assert json.loads(shell("ls -d --json /data/d"))["hasAcl"]

    shell("setfacl -d -x group:blue /data/d")
    assert "blue" not in shell("getfacl /data/d")
    shell("setfacl -k /data/d")
    assert rights("/data/d")["defaultAcl"] == []
    shell("setfacl -n -x user:bob /data/d/*")
    assert rights("/data/d/f")["acl"] == ["user::rw-", "group::r--", "mask::rw-", "other::r--"]
    shell("setfacl -set user::rw-,group::---,other::--- /data/d/f")
    assert rights("/data/d/f")["mode"] == "600"
    shell("setfacl -b /data/d")
    assert "+" not in shell("ls -R /data")


def test_setfacl_reports_bad_input_and_continues_with_other_paths(cluster, shell, rights):
    shell("touch /data/f")
    for flags in ["", "-b -k", "-m user:bob", "-m user:bob:rwz", "-x user:bob:r"]:
        assert cluster.run("fs", "setfacl", *flags.split(), "/data/f").returncode == 2, flags
    done = cluster.run("fs", "setfacl", "-m", "u:bob:r", "/data/missing", "/data/f")
    assert done.returncode == 1
    assert "/data/missing" in done.stderr
    assert "user:bob:r--" in rights("/data/f")["acl"]


@pytest.mark.parametrize("flag", ["", "-R"])
def test_chmod_sets_the_sticky_and_setgid_bits(cluster, shell, rights, flag):
    shell("mkdir /data/d/below")
    shell("chgrp red /data/d")
    shell(f"chmod {flag} 2770 /data/d")
    assert rights("/data/d/below")["mode"] == ("2770" if flag else "755")
    shell("touch /data/d/new/f")
    assert rights("/data/d/new/f")["group"] == "red"

    shell(f"chmod {flag} 1777 /data/d")
    shell("touch /data/d/anns", user="ann")
    assert cluster.run("fs", "rm", "/data/d/anns", user="bob").returncode == 1
    shell("rm /data/d/anns", user="ann")


def test_copies_of_private_files_are_private(shell, rights, tmp_path):
    modes = {"closed": 0o700, "closed/public": 0o644, "private": 0o600, "team": 0o640}
    (tmp_path / "source/closed").mkdir(parents=True)
    for name, mode in modes.items():
        (tmp_path / "source" / name).touch()
        (tmp_path / "source" / name).chmod(mode)
    shell(f"copyFromLocal {tmp_path}/source /data/uploaded")
    shell("cp -R /data/uploaded /data/copied")
    shell(f"copyToLocal /data/copied {tmp_path}/back")
    for name, mode in modes.items():
        assert rights(f"/data/uploaded/{name}")["mode"] == rights(f"/data/copied/{name}")["mode"] == f"{mode:o}"
        assert (tmp_path / "back" / name).stat().st_mode & 0o777 == mode

    (tmp_path / "retried.goosefs-part").touch(0o644)
    shell(f"copyToLocal /data/copied/private {tmp_path}/retried")
    assert (tmp_path / "retried").stat().st_mode & 0o777 == 0o600

    shell("setfacl -m d:u:bob:rwx /data/copied")
    shell("cp /data/uploaded/private /data/copied/again")
    assert rights("/data/copied/again")["mode"] == "600"


@pytest.mark.parametrize("spec", ["u::rw,u:bob:r,g::-,o::-", "u::rw,u:bob:-,g::r,o::r"])
def test_a_copy_admits_nobody_whom_the_acl_excluded(shell, rights, spec):
    shell("touch /data/f")
    shell(f"setfacl --set {spec} /data/f")
    shell("cp /data/f /data/copy")
    assert rights("/data/copy")["mode"] == "600"


def test_an_upload_does_not_give_a_local_mask_to_the_group(shell, rights, tmp_path):
    source = tmp_path / "f"
    source.touch()
    # The tags and permissions of u::rw,u:1234:r,g::-,m::r,o::-.
    entries = [struct.pack("<HHI", tag, bits, 1234) for tag, bits in {1: 6, 2: 4, 4: 0, 16: 4, 32: 0}.items()]
    try:
        os.setxattr(source, "system.posix_acl_access", struct.pack("<I", 2) + b"".join(entries))
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        pytest.skip("the temporary directory has no ACLs")
    shell(f"copyFromLocal {source} /data/f")
    assert rights("/data/f")["mode"] == "600"


def test_recursive_commands_continue_past_an_unreadable_directory(cluster, shell):
    shell("touch /data/a/f /data/closed/secret /data/z/f")
    shell("chmod 700 /data/closed")
    outputs = {
        "ls -R": "/data/z/f",
        "ls -R -f --sort name": "/data/z/f",
        "getfacl -R": "/data/z/f",
        "du": "/data/z/f",
        "count --json": '"files":2',
        "verify": "2 intact",
        "load --json": '"cached_files":2',
        "loadMetadata -R": "3 directories",
    }
    for command, expected in outputs.items():
        done = cluster.run("fs", *command.split(), "/data", user="bob")
        assert done.returncode == 1, command
        assert expected in done.stdout, command
        assert "secret" not in done.stdout, command
        [message] = done.stderr.splitlines()
        assert "/data/closed" in message
