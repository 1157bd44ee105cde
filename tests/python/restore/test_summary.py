"""A restore prints what it brings back, and keeps the data of files that were being written."""

import json
import re

import goosefs

from restore.conftest import BLOCK_BYTES
from stores.cluster import store_flags
from stores.s3 import SECRET_KEY
from test_group import connect


def test_restore_prints_the_contents_of_the_backup_without_secrets(site, bucket, proxy):
    site.run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint))
    site.run("fs", "mkdir", "/data/logs", "/data/cold")
    site.run("fs", "setTtl", "--action", "delete", "/data/logs", "36h")
    site.run("fs", "setTtl", "--action", "free", "/data/cold", "1h")
    site.run("fs", "startSync", "/data/cold")
    key = json.loads(site.run("s3key", "create", "ann", "--json"))
    site.write("/scratch", b"x" * 100)
    site.write("/data/stored", b"y" * 50, "CACHE_THROUGH")
    site.run("fsadmin", "worker", "drain", site.address("second"))
    backup = site.back_up()

    output = site.restore(backup)
    for pattern in [
        r"Restored \d+ records as of \d\d-",
        rf"Backup +{re.escape(str(backup))}$",
        r"Taken from +cluster-\w{32}, incarnation 0, journal index \d+, release \d",
        r"Files +2 \(150B\)\nDirectories +3$",
        rf"Namespaces: 2\n.*\n +/data +s3://{bucket.name}/? +read-write +with the credentials",
        r"Cache-only files: 1\n +/scratch +100B$",
        r"Pending uploads: 0\nUnfinished store operations: 0\nActive jobs: \d",
        r"Sync points: 1\n +/data/cold$",
        r"TTL rules: 2\n +/data/logs +delete from the store after 36h +suspended$",
        r" +/data/cold +free after 1h +in force$",
        rf"Access keys: 1\n +{key['accessKeyId']} .* suspended$",
        rf"Workers: 2\n +{site.address('second')} +draining\n +{site.address('worker')}\n.*worker activate",
        r"Every change to the metadata after .* is lost",
    ]:
        assert re.search(f"^{pattern}", output, re.MULTILINE), f"{pattern} is not in:\n{output}"
    assert SECRET_KEY not in output and key["secretAccessKey"] not in output


def test_pending_uploads_and_jobs_do_not_touch_newer_objects(site):
    store = site.directory / "ufs"
    site.write("/source", b"old" * BLOCK_BYTES, "CACHE_THROUGH")
    site.run("fs", "distributedMv", "--async", "--bandwidth", "1KB", "/source", "/target")
    local = site.directory / "local"
    local.write_bytes(b"old")
    delayed = {
        "goosefs.user.file.writetype.default": "ASYNC_THROUGH",
        "goosefs.user.file.persistence.initial.wait.time": "1h",
    }
    site.run("fs", "copyFromLocal", local, "/pending", settings=delayed)
    output = site.restore(site.back_up())
    assert re.search(r"Pending uploads: 1\n +/pending +3B\n +Not resumed", output)
    assert re.search(r"job \d+ +move +/source +canceled", output)

    for name in ["pending", "source", "target"]:
        (store / name).write_bytes(b"newer")
    site.quarantined()
    assert "NOT_PERSISTED" in site.run("fs", "stat", "/pending") and site.read("/pending") == b"old"
    assert re.search("CANCEL+ED", site.run("job", "ls"))
    assert [(store / name).read_bytes() for name in ["pending", "source", "target"]] == [b"newer"] * 3
    site.run("fs", "rm", "--goosefsOnly", "/pending")
    assert site.read("/pending") == b"newer"


def test_a_file_that_was_completed_after_the_backup_can_be_exported(site, tmp_path):
    data = bytes(range(256)) * (BLOCK_BYTES // 100)
    client = connect(site)
    writer = client.create_file("/open", write_type=goosefs.WriteType.MustCache, block_size_bytes=BLOCK_BYTES)
    writer.write(data[:1000])
    backup = site.back_up()
    writer.write(data[1000:])
    writer.close()
    client.close()

    [file] = re.findall(r"Files being written: 1\n +/open +quarantined as (file-\d+)", site.restore(backup))
    assert {entry["file"] for entry in site.quarantined()} == {file}
    assert site.attempt("fs", "stat", "/open").returncode != 0
    site.run("fsadmin", "quarantine", "export", "--to", tmp_path, file)
    assert (tmp_path / file).read_bytes() == data
    site.run("fsadmin", "quarantine", "drop", file)
    site.run("fsadmin", "doctor", "metadata")
    site.run("fsadmin", "doctor")
