"""Lines of fstab as other tools and init systems write them, and the messages about mistaken ones."""

import contextlib
import os
import re
import shutil
import socket
import subprocess
import uuid
from pathlib import Path

import pytest

from fuse.account import COMMAND_SECONDS, Account
from fuse.conftest import needs_root
from fuse.test_commands import SETUP, WRAPPER

REFERENCE = Path(__file__).parents[3] / "docs/reference/fuse.md"
SECRET = "hunter2"


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        yield account


@pytest.fixture
def uri(bucket):
    bucket.put("hr/f", b"stored")
    return f"s3://{bucket.name}"


def run_in_namespaces(script):
    """Runs a script with its own mounts, processes and network, in which mount(8) finds the wrapper."""
    unshare = ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc"]
    prologue = "ip link set lo up; mount --rbind /run/bin /usr/local/bin; mkdir -m 777 /run/store\n"
    command = [*unshare, "bash", "-euc", SETUP + prologue + script, "bash", os.environ["GOOSEFS_BIN"], WRAPPER]
    subprocess.run(command, env={"PATH": os.environ["PATH"]}, check=True, timeout=COMMAND_SECONDS)


@needs_root
@pytest.mark.skipif(not shutil.which("strace"), reason="strace is not installed")
def test_no_process_leaves_the_automounters_group_before_the_mount():
    # autofs would make any other group wait for this very mount.
    run_in_namespaces(r"""
        strace -f --seccomp-bpf -o trace -e trace=mount,setsid,setpgid \
            sh -ec 'goosefs mount file:///run/store "$M"; goosefs umount "$M"'
        test "$(grep -Po '\b(mount|setsid|setpgid)(?=\()' trace | xargs)" = 'mount setsid setsid'
    """)


@needs_root
def test_the_source_of_an_s3fs_line_gets_its_uri():
    run_in_namespaces(r"""
        for source in bucket bucket:/p; do
            echo "$source /run/my\\040mnt fuse.goosefs-fuse allow_other" >fstab
            refuses "write s3://${source/:/}" mount --fstab fstab "$M"
        done
        refuses 'unrecognized subcommand' goosefs-fuse mout "$M"
    """)


@needs_root
def test_an_ordinary_user_mounts_into_its_own_home():
    run_in_namespaces(r"""
        private_device 666
        awk -F: -v OFS=: '$3 == 65534 { $6 = "/run/home" } 1' /etc/passwd >passwd
        mount --bind passwd /etc/passwd
        # This is how mount(8) calls the helper for a line with `user,noauto`.
        as_nobody env -u HOME mount.fuse3 file:///run/store "$M" -t fuse.goosefs-fuse -o rw,noexec,user=nobody
        as_nobody sh -c 'echo mine >"$M/f"'
        grep mine /run/store/f
        test -d /run/home/.goosefs/mounts/file-*
        as_nobody goosefs umount "$M"
    """)


@needs_root
def test_a_read_only_home_keeps_its_site_file():
    run_in_namespaces(r"""
        private_device 666
        awk -F: -v OFS=: '$3 == 65534 { $6 = "/run/home" } 1' /etc/passwd >passwd
        mount --bind passwd /etc/passwd
        mkdir -m 755 /run/chosen /run/chosen/.goosefs
        echo goosefs.home=/run/home/named >/run/chosen/.goosefs/goosefs-site.properties
        unset GOOSEFS_CONFIG_FILE
        as_nobody env HOME=/run/chosen goosefs mount file:///run/store "$M" --cache-dir /run/home/cache
        test -d /run/home/named/mounts/file-*
        as_nobody goosefs umount "$M"
    """)


def test_the_generic_options_and_an_empty_cache_of_s3fs_are_accepted(user, uri):
    mount = user.mount(uri, "-o", 'lazytime,strictatime,silent,use_cache=""')
    assert mount.directory("cache").parent == user.home / ".cache/goosefs"
    assert (mount / "hr/f").read_bytes() == b"stored"


def test_readiness_reaches_an_abstract_socket(user, uri):
    name = f"goosefs-test-{uuid.uuid4()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{name}")
        systemd.settimeout(COMMAND_SECONDS)
        user.environment["NOTIFY_SOCKET"] = f"@{name}"
        user.mount(uri)
        assert systemd.recv(100) == b"READY=1\n"


def test_the_manual_warns_that_its_line_hides_a_chmod(user, uri):
    section = REFERENCE.read_text().partition("## Mounting at boot")[2].partition("\n## ")[0]
    [option] = set(re.findall(r"dir_mode=\d+", section))
    mount = user.mount(uri, "-o", option)
    (mount / "hr").chmod(0o700)
    assert (mount / "hr").stat().st_mode & 0o777 == 0o755
    assert "`chmod 700`" in section


@pytest.mark.parametrize(
    "command",
    [
        f"mount s3://bucket mnt -o secret_key={SECRET}",
        f"mount s3://bucket mnt -o pw={SECRET}",
        f"mount s3://bucket mnt -o s3_secret_access_key={SECRET}",
        f"mount s3://bucket mnt -o url=http://user:{SECRET}@127.0.0.1:1",
        f"mount s3://bucket mnt secret_key={SECRET}",
        f"mount s3://user:{SECRET}@bucket mnt",
        f"mount s3://user:{SECRET}/{SECRET}@bucket mnt",
        f"mount user:{SECRET}@bucket mnt",
        f"mount gfs://user:{SECRET}@127.0.0.1:1/ mnt",
        f"fuse mount -o password={SECRET} mnt",
        f"fuse mount mnt s3://user:{SECRET}@bucket",
        f"doctor s3://user:{SECRET}/{SECRET}@bucket",
        f"fs ls s3://user:{SECRET}@bucket",
        f"fs rm s3://user:{SECRET}@bucket",
        f"umount s3://user:{SECRET}@bucket",
    ],
)
def test_no_message_repeats_a_secret(user, command):
    done = user.run(*command.split())
    assert done.returncode != 0
    assert done.stderr
    assert SECRET not in done.stdout + done.stderr


def test_a_home_with_a_comma_names_the_flags_that_avoid_it(tmp_path, uri, proxy):
    with contextlib.closing(Account(tmp_path / "Doe, J", proxy.endpoint)) as user:
        assert "--state-dir and --cache-dir" in user.refusal("mount", uri, "mnt")
        mount = user.mount(uri, "--state-dir", tmp_path / "state", "--cache-dir", tmp_path / "cache")
        assert (mount / "hr/f").read_bytes() == b"stored"
