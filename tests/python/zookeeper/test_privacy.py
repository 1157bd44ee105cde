"""A shared journal is closed to ordinary users, even inside a mounted store."""

import subprocess

import pytest

pytestmark = pytest.mark.full


def test_only_a_superuser_reaches_a_journal_in_a_namespace(new_group, tmp_path):
    folder = tmp_path / "store/system/journal"
    group = new_group(folder).start()
    assert folder.stat().st_mode & 0o777 == 0o700
    for directory in [folder.parent, folder, folder / "manifests"]:
        directory.chmod(0o777)
    group.run("ns", "create", "store", str(tmp_path / "store"))
    group.run("fs", "chmod", "777", "/store")
    manifest = f"/{max(folder.glob('manifests/0*')).relative_to(tmp_path)}"
    assert "goosefs-shared-journal" in group.run("fs", "cat", manifest)
    for words in [f"cat {manifest}", f"rm {manifest}", f"touch {manifest}9", "mv /store/system /store/mine"]:
        command = group.command(["fs", *words.split()], "bob", {"goosefs.security.login.username": "bob"})
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, env=group.environment)
        assert done.returncode == 1 and "the shared journal; bob is not a superuser" in done.stderr, words
