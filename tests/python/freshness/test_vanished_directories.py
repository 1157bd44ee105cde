"""A directory is renamed after a recursive command has listed its parent."""

import subprocess

import pytest

from stores.cluster import COMMAND_SECONDS


def run_beside_a_rename(cluster, proxy, *command):
    """Renames /gone while the command waits for the listing of /data."""
    cluster.cli("fs", "mkdir", "/gone")
    cluster.cli("fs", "touch", "/kept/f")
    with proxy.hold() as listing:
        process = cluster.spawn("fs", *command)
        listing.wait()
        cluster.cli("fs", "mv", "/gone", "/away")
    stdout, stderr = process.communicate(timeout=COMMAND_SECONDS)
    return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("ls -R", "/kept/f"),
        ("getfacl -R", "/kept/f"),
        ("du", "/kept/f"),
        ("count --json", '"files":1'),
        ("loadMetadata -R", "3 directories"),
    ],
)
def test_a_walk_continues_past_a_vanished_directory(cluster, proxy, command, expected):
    done = run_beside_a_rename(cluster, proxy, *command.split(), "/")
    assert (done.returncode, done.stderr) == (0, "")
    assert expected in done.stdout
    missing_root = cluster.run("fs", *command.split(), "/gone")
    assert missing_root.returncode == 1
    assert "does not exist" in missing_root.stderr


@pytest.mark.parametrize("command", ["copyToLocal", "persist", "load", "verify"])
def test_an_exhaustive_command_fails_at_a_vanished_directory(cluster, proxy, tmp_path, command):
    destination = [tmp_path / "copy"] if command == "copyToLocal" else []
    done = run_beside_a_rename(cluster, proxy, command, "/", *destination)
    assert done.returncode == 1
    assert "cannot list /gone" in done.stderr
