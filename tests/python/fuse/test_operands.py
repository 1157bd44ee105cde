"""Every command that takes a path reaches a mounted bucket. Those that change files need `file:///PATH`."""

import contextlib
import os
import pty
import re
import subprocess

import pytest

from fuse.account import COMMAND_SECONDS, Account
from fuse.conftest import needs_root
from stores.proxy import Proxy
from stores.s3 import Bucket

# {d} is a directory whose file f contains "hello", and {tmp} is a local directory.
READING = {
    "doctor": "{d}/f",
    "fs cat": "{d}/f",
    "fs checkConsistency": "{d}",
    "fs checksum": "{d}/f",
    "fs copyToLocal": "{d}/f file://{tmp}/copy",
    "fs count": "{d}",
    "fs distributedLoad": "{d}",
    "fs du": "{d}",
    "fs free": "{d}",
    "fs getTtl": "{d}",
    "fs getfacl": "{d}/f",
    "fs head": "{d}/f",
    "fs load": "{d}",
    "fs loadMetadata": "{d}",
    "fs location": "{d}/f",
    "fs ls": "-f {d}",
    "fs pin": "{d}",
    "fs setReplication": "--max 1 {d}/f",
    "fs startSync": "{d}",
    "fs stat": "{d}/f",
    "fs stopSync": "{d}",
    "fs tail": "{d}/f",
    "fs test": "-f {d}/f",
    "fs unpin": "{d}",
    "fs verify": "{d}",
}
# Each row has the names that the directory holds afterwards.
CHANGING = {
    "fs chgrp": ("team {d}/f", "f"),
    "fs chmod": ("600 {d}/f", "f"),
    "fs chown": ("ann {d}/f", "f"),
    "fs copyFromLocal": ("/etc/passwd {d}/g", "f g"),
    "fs distributedCp": ("{d}/f {d}/g", "f g"),
    "fs distributedMv": ("{d}/f {d}/g", "g"),
    "fs grant": ("ann:team {d}", "f"),
    "fs mkdir": ("{d}/g", "f g/"),
    "fs mv": ("{d}/f {d}/g", "g"),
    "fs persist": ("{d}/f", "f"),
    "fs rm": ("{d}/f", ""),
    "fs setTtl": ("{d} 1d", "f"),
    "fs setfacl": ("-m user:ann:r-- {d}/f", "f"),
    "fs touch": ("{d}/g", "f g"),
    "fs unsetTtl": ("{d}", "f"),
    "job free": ("{d}", "f"),
    "job persist": ("{d}", "f"),
    "runTests": ("--directory {d}", "f"),
}
# To `fs cp`, file:///PATH is a local path, which it opens through the kernel. `fuse mount` mounts only clusters.
OTHERS = {"fs cp", "fsadmin persist resolve", "fuse mount"}


@pytest.fixture(scope="module")
def mounted(tmp_path_factory, minio_server):
    bucket = Bucket(minio_server)
    home = tmp_path_factory.mktemp("operands") / "home"
    with Proxy(minio_server.port) as proxy, contextlib.closing(Account(home, proxy.endpoint)) as user:
        # These settings are for another cluster.
        user.environment["GOOSEFS_WRITE_TYPE"] = "MUST_CACHE"
        # The kernel would keep a name for longer than any test runs.
        user.mount(f"s3://{bucket.name}", "-o", "entry_timeout=3600,attr_timeout=3600")
        yield user, bucket


def words(command, arguments, **values):
    return [*command.split(), *(word.format(**values) for word in arguments.split())]


def test_every_command_with_a_path_has_a_row(mounted):
    user, _ = mounted
    usages = re.findall(r"^Usage: goosefs ([a-zA-Z3 ]+?) ([\[<-].*)$", user.cli("docs", "cli"), re.MULTILINE)
    commands = {name for name, usage in usages if re.search(r"(?<![a-z]) [\[<](PATH|SOURCE|SRC)[]>]", f" {usage}")}
    assert commands | {"runTests"} == READING.keys() | CHANGING.keys() | OTHERS


@pytest.mark.parametrize("form", ["mnt/{}", "{home}/mnt/{}", "file://{home}/mnt/{}", "s3://{bucket}/{}"])
def test_the_commands_that_change_no_file_take_every_form(mounted, tmp_path, form):
    user, bucket = mounted
    bucket.put(f"{tmp_path.name}/f", b"hello")
    directory = form.format(tmp_path.name, home=user.home, bucket=bucket.name)
    for command, arguments in READING.items():
        # Scripts ask `fs test` before they change a path, so an absolute one keeps naming the cluster.
        if command != "fs test" or not directory.startswith("/"):
            user.cli(*words(command, arguments, d=directory, tmp=tmp_path))
    assert (tmp_path / "copy").read_text() == user.cli("fs", "cat", f"{directory}/*") == "hello"


@pytest.mark.parametrize("command", CHANGING)
def test_a_command_that_changes_files_takes_only_a_file_uri(mounted, command):
    user, bucket = mounted
    name = command.replace(" ", "-")
    arguments, expected = CHANGING[command]
    bucket.put(f"{name}/f", b"hello")
    for directory in (f"mnt/{name}", f"s3://{bucket.name}/{name}", f"file://{user.home}/bin"):
        user.refusal(*words(command, arguments, d=directory))
    assert bucket.keys(f"{name}/") == [f"{name}/f"]
    source = user.home / "mnt" / name / "f"
    source.stat()
    done = user.run(*words(command, arguments, d=f"file://{user.home}/mnt/{name}"))
    assert done.returncode == 0 and "warning" not in done.stderr, done.stderr
    assert source.exists() == ("f" in expected.split())
    if command == "fs chmod":
        assert source.stat().st_mode & 0o777 == 0o600
    assert " ".join(key.removeprefix(f"{name}/") for key in bucket.keys(f"{name}/")).strip() == expected


def on_terminal(user, *arguments):
    """Returns all that a command shows on a terminal."""
    ours, theirs = pty.openpty()
    shown = b""
    with subprocess.Popen(
        ["goosefs", *arguments], env=user.environment, cwd=user.home, stdout=theirs, stderr=theirs
    ) as command:
        os.close(theirs)
        # The read fails once the command has closed the terminal.
        with open(ours, "rb", buffering=0) as terminal, contextlib.suppress(OSError):
            while chunk := terminal.read(1 << 16):
                shown += chunk
        command.wait(COMMAND_SECONDS)
    return shown.decode()


def test_a_name_with_a_line_break_takes_one_line_in_every_command(mounted, tmp_path):
    user, bucket = mounted
    root = f"/{bucket.name}/lines"
    bucket.put_many({f"lines/{number}/up\ndown/f": b"hello" for number in range(len(CHANGING) + 1)})
    commands = [words(*row, d=f"{root}/0/up\ndown", tmp=tmp_path) for row in READING.items()]
    # These list the names that the commands before them have recorded.
    for setting, listing in {"pin": "pin", "startSync": "getSyncPathList"}.items():
        commands += [["fs", setting, f"{root}/0/up\ndown"], ["fs", listing]]
    commands += [["fs", undoing, f"{root}/0/up\ndown"] for undoing in ("unpin", "stopSync")]
    for number, (command, (arguments, _)) in enumerate(CHANGING.items(), 1):
        commands.append(words(command, arguments, d=f"{root}/{number}/up\ndown"))
    commands += [["fs", "getTtl"], ["job", "ls"], ["fs", "cat", f"{root}/up\ndown"]]
    shown = {" ".join(command): on_terminal(user, "--mount", "mnt", *command) for command in commands}
    assert {command: text for command, text in shown.items() if "up\r\ndown" in text} == {}
    assert sum(r"up\ndown" in text for text in shown.values()) > len(commands) / 2
    assert "up\ndown" in user.cli("fs", "du", "mnt/lines/0")


def test_a_change_of_a_link_spares_its_target(mounted):
    user, bucket = mounted
    bucket.put("links/run/f", b"hello")
    directory = user.home / "mnt/links"
    (directory / "latest").symlink_to("run")
    (user.home / "shortcut").symlink_to(directory / "run")
    user.cli("fs", "mv", f"file://{directory}/latest", f"file://{directory}/previous")
    user.cli("fs", "rm", "-R", f"file://{directory}/previous/")
    assert "not on a GooseFS mount" in user.refusal("fs", "rm", "-R", f"file://{user.home}/shortcut")
    assert bucket.keys("links/run/f") == ["links/run/f"]
    assert "previous" not in user.cli("fs", "ls", "mnt/links")


def test_a_trailing_slash_selects_directories(mounted):
    user, bucket = mounted
    bucket.put_many({"slash/kept": b"1", "slash/d/f": b"2"})
    assert "kept" not in user.cli("fs", "ls", f"s3://{bucket.name}/slash/*/")
    user.refusal("fs", "mv", f"file://{user.home}/mnt/slash/kept", f"file://{user.home}/mnt/slash/missing/")
    user.cli("fs", "rm", "-R", f"file://{user.home}/mnt/slash/*/")
    assert [key for key in bucket.keys("slash/") if key != "slash/"] == ["slash/kept"]


@needs_root
def test_a_read_only_bind_mount_protects_its_files(mounted, tmp_path):
    user, bucket = mounted
    bucket.put("bound/f", b"hello")
    script = 'mount --bind -o ro mnt/bound "$0"; ! goosefs fs rm "file://$0/f"'
    subprocess.run(
        ["unshare", "--mount", "sh", "-ec", script, tmp_path], env=user.environment, cwd=user.home, check=True
    )
    assert bucket.keys("bound/") == ["bound/f"]


def test_a_move_cannot_mix_a_mount_with_another_cluster(mounted):
    user, bucket = mounted
    bucket.put("mixed/f", b"hello")
    assert "same cluster" in user.refusal("fs", "mv", f"file://{user.home}/mnt/mixed/f", "/elsewhere")
    assert bucket.keys("mixed/") == ["mixed/f"]


def test_a_command_without_a_path_takes_the_mount_as_an_option(mounted):
    user, bucket = mounted
    assert bucket.name in user.cli("--mount", "mnt", "ns", "ls")
    assert "not on a GooseFS mount" in user.refusal("--mount", "bin", "ns", "ls")
