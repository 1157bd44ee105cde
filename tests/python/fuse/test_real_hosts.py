"""`goosefs mount` on a real host: at boot, in a shared home directory, and with the flags of other tools."""

import configparser
import contextlib
import json
import os
import pty
import re
import shlex
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest

from conftest import eventually
from fuse.account import Account
from fuse.conftest import needs_root
from fuse.test_commands import SETUP, WRAPPER

REFERENCE = Path(__file__).parents[3] / "docs/reference/fuse.md"


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "svc$", proxy.endpoint)) as account:
        yield account


@pytest.fixture
def uri(bucket):
    bucket.put("prefix/d/f", b"#!/bin/sh\necho stored\n")
    return f"s3://{bucket.name}/prefix"


def paste(user, command):
    subprocess.run(["bash", "-ec", command], env=user.environment, cwd="/", check=True, timeout=120)


@needs_root
def test_fstab_mounts_a_bucket_once_with_the_options_of_a_store(user, uri, proxy):
    options = f"ro,allow_other,dir_mode=755,endpoint_url={proxy.endpoint},cache-size=1Gi,_netdev,nofail"
    # mount(8) gives its helpers the real home directory of root.
    options += ",secret_file=/run/keys,state_dir=/run/state,cache_dir=/run/cache"
    script = rf"""
        mount --rbind /run/bin /usr/local/bin
        printf 's3a.accessKeyId=%s\ns3a.secretKey="%s" # for the test\n' "$3" "$4" >keys
        echo '{uri}/ /run/my\040mnt fuse.goosefs-fuse {options}' >fstab
        mount --fstab fstab --all | grep 'up to 1.00GB'
        mount --fstab fstab --all
        as_nobody grep stored "$M/d/f"
        refuses Read-only touch "$M/new"
        umount "$M"
    """
    command = ["unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "bash", "-euc", SETUP + script, "bash"]
    key = [user.environment[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")]
    environment = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"}
    subprocess.run([*command, os.environ["GOOSEFS_BIN"], WRAPPER, *key], env=environment, check=True, timeout=120)


def test_the_documented_unit_is_ready_only_when_the_bucket_is_mounted(user, uri, proxy, tmp_path_factory):
    unit = configparser.ConfigParser()
    unit.read_string(re.search(r"^```ini\n(\[Unit].*?)^```", REFERENCE.read_text(), re.MULTILINE | re.DOTALL)[1])
    assert unit["Service"]["Type"] == "notify"
    names = {"/usr/bin/goosefs": "goosefs", "s3://bucket/prefix": uri, "/mnt/lake": str(user.home / "mnt")}
    command = [names.get(word, word) for word in shlex.split(unit["Service"]["ExecStart"])]
    address = str(tmp_path_factory.mktemp("systemd") / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(address)
        systemd.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        systemd.settimeout(120)
        with subprocess.Popen(command, env=user.environment | {"NOTIFY_SOCKET": address}) as service:
            try:
                message, [(_, _, sender)], *_ = systemd.recvmsg(100, 100)
                assert b"stored" in (user.adopt("mnt") / "d/f").read_bytes()
            finally:
                service.terminate()
    assert message == b"READY=1\n"
    # systemd accepts the notice only from the main process.
    assert int.from_bytes(sender[:4], "little") == service.pid
    assert service.returncode == 0


@pytest.fixture
def shared_home(user, tmp_path):
    """Puts the user's state on a file system that is not known to be local."""
    if not shutil.which("bindfs"):
        pytest.skip("bindfs is not installed")
    for directory in (tmp_path / "server", user.home / ".goosefs"):
        directory.mkdir()
    subprocess.run(["bindfs", tmp_path / "server", user.home / ".goosefs"], check=True)
    yield
    user.close()
    subprocess.run(["fusermount3", "-uz", user.home / ".goosefs"], check=True)


@needs_root
def test_each_host_of_a_shared_home_keeps_its_links(user, uri, shared_home):
    # This directory has the name that it has on a local disk, and that release 0.5.0 gives it.
    (user.mount_on_host("a", uri, "--state-dir", ".goosefs/mounts") / "link").symlink_to("from a")
    user.cli("umount", "mnt")

    mount = user.mount_on_host("b", uri)
    assert "The host a has its own state" in mount.output
    (mount / "link").symlink_to("from b")
    user.cli("umount", "mnt")

    for host in "ab":
        mount = user.mount_on_host(host, uri)
        assert "its own state" not in mount.output
        assert os.readlink(mount / "link") == f"from {host}"
        user.cli("umount", "mnt")

    # The server of the home directory sees the same path on a local disk.
    script = 'mount --bind "$0" .goosefs; hostname server; goosefs mount "$1" mnt; ls mnt; goosefs umount mnt'
    command = ["unshare", "--mount", "--uts", "sh", "-ec", script, user.home.parent / "server", uri]
    output = subprocess.check_output(command, env=user.environment, cwd=user.home, text=True, timeout=120)
    assert output.endswith("links, modes and cache.\nd\n")


@needs_root
def test_a_local_disk_keeps_its_state_when_the_hosts_name_changes(user, uri):
    (user.mount_on_host("container-1", uri) / "link").symlink_to("kept")
    user.cli("umount", "mnt")
    assert os.readlink(user.mount_on_host("container-2", uri) / "link") == "kept"


@pytest.mark.parametrize("pattern", ["id", "journal/**/*.log"])
def test_damaged_state_stops_the_mount_until_the_printed_command_has_run(user, uri, pattern):
    state = user.mount(uri, "--state-dir", "my state").directory("state")
    user.cli("umount", "mnt")
    [damaged, *_] = sorted(state.glob(pattern))
    with damaged.open("r+b") as file:
        file.write(b"damage" * 4)
    message = user.refusal("mount", uri, "mnt", "--state-dir", "my state")
    assert "backup" not in message
    paste(user, message.partition("run: ")[2])
    assert b"stored" in (user.mount(uri, "--state-dir", "my state") / "d/f").read_bytes()


def test_an_unusable_home_names_the_flag_that_avoids_it(user, uri):
    (user.home / ".goosefs").touch()
    assert "--state-dir" in user.refusal("mount", uri, "mnt")
    assert user.mount(uri, "--state-dir", "state").directory("state").parent == user.home / "state"


def test_the_flags_of_other_tools_work(user, uri, proxy):
    flags = "--allow-delete --allow-overwrite --uid 1000 --gid 1001 --file-mode 0755 --dir-perms 0711 --cache fast"
    more = f"--vfs-cache-max-size 10Gi --freshness 1h30m -o url={proxy.endpoint}"
    mount = user.mount(uri, *flags.split(), *more.split())
    assert mount.directory("cache").parent == user.home / "fast"
    status = (mount / "d/f").stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (1000, 1001, 0o755)
    assert (mount / "d").stat().st_mode & 0o777 == 0o711
    assert os.access(mount / "d/f", os.X_OK)
    paste(user, f"{shlex.quote(str(mount / 'd/f'))} | grep stored")
    user.cli("umount", "mnt")
    assert (user.mount(uri, "-o", "umask=027") / "d/f").stat().st_mode & 0o777 == 0o750


@needs_root
def test_shown_modes_decide_what_another_user_may_do(user, uri, bucket):
    user.mount(uri)
    user.cli("fs", "setfacl", "-m", "user:ann:r--,other::r--", f"file://{user.home}/mnt/d/f")
    user.cli("umount", "mnt")
    assert "any_user" in user.refusal("mount", uri, "mnt", "-o", "any_user,umask=077")
    mount = user.mount(uri, "--allow-other", "--dir-mode", "755", "--file-mode", "640")
    assert b"stored" in (mount / "d/f").read_bytes()
    as_nobody = ["setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups", "sh", "-c"]
    for command, is_allowed in {"ls d": True, "cat d/f": False, "rm -f d/f": False, "touch new": False}.items():
        assert (subprocess.run([*as_nobody, command], cwd=mount.path).returncode == 0) == is_allowed, command
    assert bucket.keys() == ["prefix/d/f"]


def test_a_shown_mode_opens_no_stored_file(user, tmp_path):
    store = tmp_path / "store"
    store.mkdir()
    (store / "key").write_text("1")
    (store / "key").chmod(0o600)
    mount = user.mount(f"file://{store}", "--file-mode", "755")
    subprocess.run("chmod u+w key; cp -a key copy; sed -i s/1/2/ key", shell=True, cwd=mount.path, check=True)
    assert {path.name: path.stat().st_mode & 0o077 for path in store.iterdir()} == {"key": 0, "copy": 0}


@pytest.mark.parametrize(
    ("flags", "advice"),
    [
        ("--prefix a/", "in the URI"),
        ("--metadata-ttl=300", "--freshness"),
        ("--vfs-cache-mode full", "remove it"),
        ("-o rw,passwd_file=keys", "--secret-file"),
        ("-o endpoint=eu-west-1", "--region"),
    ],
)
def test_the_other_flags_name_their_equivalent(user, flags, advice):
    assert advice in user.refusal("mount", "s3://bucket", "mnt", *flags.split())


def test_an_object_gets_the_type_of_its_last_extension(user, uri, bucket, proxy):
    bucket.put("prefix/index.html", b"old", ContentType="text/plain", ContentEncoding="gzip")
    bucket.put("prefix/log.csv", b"old", ContentType="text/x-own")
    mount = user.mount(uri)
    paste(user, f"cd {shlex.quote(str(mount.path))}; for f in index.html a.tar.PNG unknown.xyzzy; do echo >$f; done")
    paste(user, f"cd {shlex.quote(str(mount.path))}; for f in log.csv new.json; do echo >>$f; done")
    assert not [
        request for request in proxy.requests("HeadObject") if request.key.endswith(".PNG") and request.status < 400
    ]
    types = {
        "index.html": "text/html",
        "a.tar.PNG": "image/png",
        "log.csv": "text/x-own",
        "new.json": "application/json",
    }
    assert {name: bucket.head(f"prefix/{name}")["ContentType"] for name in types} == types
    assert "octet-stream" in bucket.head("prefix/unknown.xyzzy")["ContentType"]
    assert "ContentEncoding" not in bucket.head("prefix/index.html")


def test_the_advice_for_a_second_mount_works_as_pasted(user, uri):
    name = "it's my\tlake"
    mount = user.mount(uri, at=name)
    paste(user, re.search("`(.*)`", user.refusal("mount", uri, name))[1])
    assert mount.has_ended()


def test_a_name_cannot_control_the_terminal(user, uri, bucket):
    name = "\x1b[31mred\nline"
    bucket.put(f"prefix/odd/{name}", b"x")
    user.mount(uri)
    assert name in user.cli("fs", "ls", "mnt/odd")

    def on_terminal(*arguments):
        ours, theirs = pty.openpty()
        with open(ours, "rb", buffering=0) as terminal, open(theirs, "wb") as output:
            subprocess.run(["goosefs", *arguments], env=user.environment, cwd=user.home, stdout=output, stderr=output)
            os.write(theirs, b"end")
            shown = b""
            while not shown.endswith(b"end"):
                shown += terminal.read(1 << 16)
        return shown.decode()

    assert on_terminal("fs", "ls", "mnt/odd").count("\n") == 1
    for command in (["ls", "mnt/odd"], ["du", "mnt/odd"], ["stat", f"mnt/odd/{name}"], ["cat", f"mnt/{name}"]):
        shown = on_terminal("fs", *command)
        assert "red" in shown and "\x1b" not in shown, command


def test_repeated_misses_get_advice_that_works_on_the_mount(user, uri, proxy):
    def probe():
        proxy.clear()
        assert not any((mount / f"d/missing-{number}").exists() for number in range(60))
        return len(proxy.requests())

    def advice():
        return json.loads(user.cli("doctor", "--json", "my lake"))["speed"]

    mount = user.mount(uri, "-o", "entry_timeout=0", at="my lake")
    with proxy.compute(None, lambda _: time.sleep(0.05)):
        assert probe() >= 60
    [found] = eventually(advice)
    assert found["command"] in user.cli("top", "--cluster", "my lake/d")
    paste(user, found["command"])
    assert probe() < 5
    assert advice() == []
    assert "my lake" in user.cli("top", "--period", "1s", "my lake/d")


def test_the_doctor_reports_a_store_that_lists_but_refuses_reads(user, uri, proxy):
    user.mount(uri)
    assert "Nothing is wrong" in user.cli("doctor", "mnt")
    with proxy.refuse("GetObject"):
        assert "refuses a read" in user.cli("doctor", "mnt")


def test_the_doctor_reports_one_refused_object_until_it_is_readable(user, uri, bucket, proxy):
    # The doctor's sample is the smallest object.
    bucket.put("prefix/secret/f", bytes(1000))
    mount = user.mount(uri)
    with proxy.refuse("GetObject", "prefix/secret/f"):
        assert "Nothing is wrong" in user.cli("doctor", "mnt")
        with pytest.raises(OSError):
            (mount / "secret/f").read_bytes()
        assert "secret/f" in user.cli("doctor", "mnt")
    assert "Nothing is wrong" in user.cli("doctor", "mnt")
