"""A restore from a backup, under clients that keep running."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from conftest import eventually
from freshness.support import NO_USAGE_ENTRIES, await_round, keys, metric, names
from upgrade.servers import run

# A process of its own, because each child of this one would close a copy of the descriptors, and so upload the files.
WRITER = """
import errno, os, sys
files = [os.open(name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) for name in sys.argv[1:]]
for file in files:
    os.write(file, b"ours")
print("written", flush=True)
input()
for file in files:
    try:
        os.close(file)
    except OSError as error:
        print(errno.errorcode[error.errno])
"""


def back_up(cluster, tmp_path):
    cluster.cli("fsadmin", "backup", "--local", tmp_path / "backups")
    [backup] = (tmp_path / "backups").iterdir()
    return backup


def restore(cluster, backup):
    """Replaces the master's state, and returns what the command printed."""
    cluster.kill()
    places = {"goosefs.master.journal.folder": "journal", "goosefs.master.metastore.dir": "metastore"}
    for name in places.values():
        shutil.rmtree(cluster.directory / name)
    options = [f"-D{key}={cluster.directory / name}" for key, name in (places | {"goosefs.work.dir": ""}).items()]
    output = run(cluster.binary, cluster.directory, ("formatMaster", "--from-backup", backup, *options), {})
    cluster.start()
    return output


def test_files_that_were_open_before_a_restore_overwrite_nothing(cluster, bucket, start_mount, tmp_path):
    bucket.put("renamed", b"first")
    mount = start_mount(cluster, "")
    (mount / "renamed").stat()
    backup = back_up(cluster, tmp_path)
    (mount / "renamed").rename(mount / "elsewhere")
    unrelated = {"renamed": b"theirs"} | {f"object-{number}": b"theirs" for number in range(20)}
    bucket.put_many(unrelated)
    command, pipe = [sys.executable, "-c", WRITER, "job.log", "elsewhere"], subprocess.PIPE
    writer = subprocess.Popen(command, cwd=mount.path, stdin=pipe, stdout=pipe, text=True)
    assert writer.stdout.readline() == "written\n"
    restore(cluster, backup)
    cluster.cli("fs", "ls", "-R", "-f", "/")
    assert writer.communicate("\n", 120)[0].split() == ["ESTALE", "ESTALE"]
    assert bucket.contents() == unrelated | {"elsewhere": b"first"}
    eventually(lambda: os.path.exists(mount / "elsewhere"))
    (mount / "job.log").write_bytes(b"again")
    assert bucket.get("job.log") == b"again"


def test_restored_rules_wait_for_the_operator(start_cluster, bucket, connect, tmp_path):
    cluster = start_cluster({"goosefs.master.ttl.checker.interval": "100ms"})
    revoked, kept = connect(cluster), connect(cluster)
    for name in ["withdrawn", "kept"]:
        cluster.cli("fs", "mkdir", f"/data/{name}")
        cluster.cli("fs", "setTtl", "--action", "delete", f"/data/{name}", "1ms")
    backup = back_up(cluster, tmp_path)
    cluster.cli("fs", "unsetTtl", "/data/withdrawn")
    cluster.cli("s3key", "revoke", revoked.key_id)

    assert "4 tokens, access keys and deleting TTL rules are suspended" in restore(cluster, backup)
    bucket.put_many({"withdrawn/a": b"x", "kept/a": b"x"})
    cluster.cli("fs", "ls", "-R", "-f", "/data")
    await_round(lambda: metric(cluster, "TtlChecks"))
    assert list(bucket.contents()) == ["kept/a", "withdrawn/a"]
    revoked.port = kept.port = connect(cluster).port
    with pytest.raises(Exception, match="InvalidAccessKeyId"):
        keys(revoked.client())
    doctor = cluster.run("fsadmin", "doctor", "restored")
    assert doctor.returncode == 1 and revoked.key_id in doctor.stdout and "/data/withdrawn" in doctor.stdout

    cluster.cli("fs", "unsetTtl", "/data/withdrawn")
    cluster.cli("s3key", "revoke", revoked.key_id)
    left = json.loads(cluster.cli("fsadmin", "restored", "ls", "--json"))
    assert [it["path"] for it in left["ttls"]] == ["/data/kept"] and len(left["accessKeys"]) == 1
    cluster.cli("fsadmin", "restored", "confirm")
    eventually(lambda: "kept/a" not in bucket.keys())
    assert "withdrawn/a" in keys(kept.client())
    cluster.cli("fsadmin", "doctor", "restored")


def test_a_backup_taken_right_after_a_restart_is_restored(start_cluster, tmp_path):
    cluster = start_cluster(NO_USAGE_ENTRIES)
    cluster.cli("fs", "touch", "/data/kept")
    cluster.restart()
    restore(cluster, back_up(cluster, tmp_path))
    assert names(cluster, "/data") == ["kept"]
