"""Oversized files and values are refused with their limit."""

import contextlib

import pytest

from fuse.account import Account

BLOCK_SIZE = "goosefs.user.block.size.bytes.default"
TLS_FILES = [f"-Dgoosefs.proxy.tls.{name}.file=/dev/zero" for name in ["certificate", "key"]]


@pytest.fixture
def run(start_local):
    return start_local().run


@pytest.mark.parametrize(
    ("arguments", "limit"),
    [
        (["fs", "distributedLoad", "--list", "/dev/zero"], "limit of 16 MiB"),
        (["ns", "cacheRestrict", "--apply", "/dev/zero"], "limit of 16 MiB"),
        (["fs", "distributedLoad", "--batch-size", "4097", "/"], "1..=4096"),
        (["proxy", "-Dgoosefs.proxy.web.bind.host=127.0.0.1", *TLS_FILES], "at most 1 MiB"),
    ],
)
def test_oversized_input_is_refused(run, arguments, limit):
    done = run(*arguments)
    assert done.returncode != 0 and limit in done.stderr, done.stderr


def test_a_list_of_too_many_paths_is_refused_before_it_reaches_the_master(start_local, tmp_path):
    cluster = start_local()
    cluster.kill()
    (tmp_path / "list").write_text("".join(f"/d/{number}\n" for number in range(900_000)))
    done = cluster.run("fs", "distributedLoad", "--list", tmp_path / "list")
    assert done.returncode != 0 and "at most 50000 paths" in done.stderr, done.stderr


def test_the_site_file_is_limited_to_one_mebibyte(run, tmp_path):
    site = tmp_path / "site"
    site.write_bytes(b"#" * (1 << 20))
    assert run("getConf", environment={"GOOSEFS_CONFIG_FILE": str(site)}).returncode == 0
    site.write_bytes(b"#" * (1 << 20) + b"\n")
    for file in [str(site), "/dev/zero"]:
        done = run("getConf", environment={"GOOSEFS_CONFIG_FILE": file})
        assert done.returncode != 0 and file in done.stderr and "limit of 1 MiB" in done.stderr


def test_a_copy_with_too_many_blocks_is_refused_before_it_writes(run, tmp_path):
    (tmp_path / "f").write_bytes(bytes(1 << 24))
    done = run("fs", "copyFromLocal", tmp_path / "f", "/f", f"-D{BLOCK_SIZE}=1")
    assert done.returncode == 1 and f"16777216 blocks, which is too many; raise {BLOCK_SIZE}" in done.stderr


def test_a_mount_refuses_a_block_size_of_zero(bucket, proxy, tmp_path):
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as user:
        message = user.refusal("mount", f"s3://{bucket.name}", "mnt", f"-D{BLOCK_SIZE}=0")
    assert BLOCK_SIZE in message and "at least 1 byte" in message
