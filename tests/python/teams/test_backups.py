"""Metadata backups in a bucket are for superusers only."""

import contextlib
import itertools
import re

import pytest

from s3.gateway import fails, local_port, read
from security.clusters import SecuredCluster
from security.test_gateway import endpoint
from stores.cluster import store_flags
from stores.s3 import Bucket

REFUSAL = "only a superuser may read or change a metadata backup"
MAGIC = b"goosefs-backup-1\n"

_numbers = itertools.count()


@pytest.fixture(scope="module")
def lake(tmp_path_factory, minio_server):
    """A secured cluster whose root store is a bucket."""
    settings = dict(option.split("=", 1) for option in store_flags(minio_server.endpoint)[1::2])
    arguments = ["--root-ufs", f"s3://{Bucket(minio_server).name}/"]
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("lake"), settings, arguments=arguments)) as cluster:
        yield cluster.start()


@pytest.fixture(scope="module")
def bob(lake):
    return lake.certificate_user("bob")


@pytest.fixture
def home(lake):
    """A new directory of bob's."""
    path = f"/home{next(_numbers)}"
    lake.cli("fs", "mkdir", path)
    lake.cli("fs", "chown", "bob", path)
    return path


def back_up(cluster, *directory):
    path = re.search(r"s3://[^/]+(\S+\.bak)", cluster.cli("fsadmin", "backup", *directory))[1]
    cluster.cli("fs", "ls", "-R", "-f", "/")
    assert cluster.cli("fs", "cat", path, text=False).startswith(MAGIC)
    return path


def test_only_a_superuser_reads_a_backup(lake, bob):
    path = back_up(lake)
    assert REFUSAL in bob.fails("fs", "cat", "/goosefs_backups/*", errors="replace")
    lake.cli("fs", "chmod", "666", path)
    assert REFUSAL in bob.fails("fs", "cat", path)
    lake.cli("fs", "rm", "--goosefsOnly", path)
    assert REFUSAL in bob.fails("fs", "cat", path)


def test_the_owner_of_its_directory_cannot_get_at_a_backup(lake, bob, home):
    path = back_up(lake, f"{home}/a")
    lake.cli("fs", "chown", "-R", "bob", home)
    for command in ["mv", "cp", "distributedCp", "distributedMv"]:
        done = bob.run("fs", command, path, f"{home}/mine")
        assert done.returncode != 0 and REFUSAL in done.stdout + done.stderr, command
    assert REFUSAL in bob.fails("fs", "rm", path)

    s3 = endpoint(lake, local_port(lake), "bob").client()
    _, bucket, key = path.split("/", 2)
    with fails("AccessDenied"):
        read(s3, key, bucket)
    with fails("AccessDenied"):
        s3.copy_object(Bucket=bucket, Key="mine", CopySource=f"{bucket}/{key}")
    with fails("AccessDenied"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"other")
    with fails("AccessDenied"):
        s3.delete_object(Bucket=bucket, Key=key)

    bob.cli("fs", "mv", f"{home}/a", f"{home}/b")
    assert REFUSAL in bob.fails("fs", "cat", f"{home}/b/*")


@pytest.mark.parametrize("command", ["mv", "cp", "distributedCp"])
def test_a_backup_stays_private_under_another_name(lake, bob, home, command):
    path = f"{home}/latest"
    lake.cli("fs", command, back_up(lake, home), path)
    assert "bob may not read" in bob.fails("fs", "cat", path, errors="replace")
    lake.cli("fs", "persist", path)
    bob.cli("fs", "rm", "--goosefsOnly", path)
    assert "bob may not read" in bob.fails("fs", "cat", path, errors="replace")


def test_an_old_backup_in_another_store_is_private(lake, bob, tmp_path):
    old = "goosefs-backup-2026-01-02T03-04-05Z-17.bak"
    for name in [old, f"{old}.gz", "goosefs-backup-notes.bak"]:
        (tmp_path / name).write_text("content")
        (tmp_path / name).chmod(0o644)
    lake.cli("ns", "create", "archive", tmp_path)
    lake.cli("fs", "chmod", "755", "/archive")
    assert bob.cli("fs", "cat", "/archive/goosefs-backup-notes.bak") == "content"
    assert REFUSAL in bob.fails("fs", "cat", f"/archive/{old}")
    assert REFUSAL in bob.fails("fs", "cat", f"/archive/{old}.gz")
