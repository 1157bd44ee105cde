"""The other accounts of a host find no data and no names in the servers' directories."""

import os
import re
import stat
import subprocess

import pytest
from goosefs import WriteType

from conftest import get

SECRET = "salaries-of-2026"
NOBODY = 65534


@pytest.fixture(autouse=True)
def usual_umask():
    previous = os.umask(0o022)
    yield
    os.umask(previous)


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def exposed(directory):
    """Yields the files whose modes let another account reach and read them."""
    for path in directory.iterdir():
        if path.is_dir() and mode(path) & 0o011:
            yield from exposed(path)
        elif path.is_file() and mode(path) & 0o044:
            yield path


def test_new_and_existing_directories_are_closed_to_other_accounts(start_local, tmp_path):
    logs = tmp_path / "logs"
    cluster = start_local(arguments=["--log-dir", logs])
    cluster.client().write_file(f"/{SECRET}", SECRET.encode(), write_type=WriteType.MustCache)
    cluster.cli("fsadmin", "backup")
    private = [cluster.directory / name for name in ["journal", "metastore", "master", "worker", "cache/blocks"]]

    def check():
        assert {path: mode(path) for path in private} == dict.fromkeys(private, 0o700)
        assert {mode(log) for log in logs.iterdir()} == {0o600}
        assert [path for path in exposed(cluster.directory) if SECRET.encode() in path.read_bytes()] == []

    check()
    assert mode(logs) == 0o700
    cluster.stop()

    (log,) = logs.iterdir()
    log.chmod(0o644)
    log.with_suffix(".log.1").touch(0o644)
    private.append(cluster.directory / "cache/damaged")
    for path in private:
        path.mkdir(exist_ok=True)
        path.chmod(0o755)
    shared = {logs: 0o755, cluster.directory: 0o755, cluster.directory / "cache": 0o1777}
    for path, bits in shared.items():
        path.chmod(bits)
    assert cluster.start().cli("fs", "cat", f"/{SECRET}") == SECRET
    check()
    assert {path: mode(path) for path in shared} == shared


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a directory to another account")
def test_short_circuit_reads_need_no_access_to_the_cache_directory(start_local):
    cluster = start_local()
    data = b"cached" * 200_000
    cluster.client().write_file("/f", data, write_type=WriteType.MustCache)
    # Without its capabilities, root is a stranger to this directory, but can still load the binary's libraries.
    blocks = cluster.directory / "cache/blocks"
    os.chown(blocks, NOBODY, NOBODY)

    def run_unprivileged(*command):
        environment = cluster.environment | {"GOOSEFS_MASTER_ADDR": cluster.address}
        setpriv = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
        return subprocess.run([*setpriv, *command], env=environment, capture_output=True, timeout=120)

    assert run_unprivileged("ls", blocks).returncode != 0
    assert run_unprivileged(cluster.binary, "fs", "cat", "/f").stdout == data
    metrics = get(cluster.ports["worker_web"], "/metrics/prometheus")
    assert re.search(r"^goosefs_worker_lent_blocks\w* [1-9]", metrics, re.MULTILINE)
