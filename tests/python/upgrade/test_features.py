"""The current binary finds every feature that an earlier release stored, and can go on using it."""

import hashlib
import os
import shutil
import time

import pytest

from conftest import eventually
from freshness.support import NO_LOAD
from fuse.mount import Mount, why_unavailable
from s3.gateway import fails, read
from upgrade import archive, backup
from upgrade.archive import FIRST_PART, PARTS, USER
from upgrade.servers import local, restore

CENTURY_MS = 36_500 * 86_400_000


def assert_same(actual, recorded, ignored=()):
    """A later release may add keys to a document."""
    keys = recorded.keys() - set(ignored)
    assert {key: actual[key] for key in keys} == {key: recorded[key] for key in keys}


def cached_percent(servers, directory):
    """Returns the known entries of a directory by name, without loading any."""
    entries = servers.documents("fs", "ls", directory, NO_LOAD)
    return {entry["path"].rpartition("/")[2]: entry["cachedPercent"] for entry in entries}


def tags(s3, **at):
    return {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**at)["TagSet"]}


def test_every_release_has_every_archive():
    assert {"0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0"} <= set(archive.releases())
    assert set(archive.releases("secured")) == set(archive.releases()) - {"0.2.0"}
    assert set(archive.releases("teams")) == set(archive.releases()) - {"0.2.0", "0.3.0"}
    for family in ["zones", "mount"]:
        assert set(archive.releases(family)) >= set(archive.releases()) - {"0.2.0", "0.3.0", "0.4.0"}
    for family in ["claims", "hosts", "interrupted", "cached", "put_back"]:
        assert set(archive.releases(family)) >= set(archive.releases()) - {"0.2.0", "0.3.0", "0.4.0", "0.5.0"}
    for release in archive.releases():
        assert all(archive.path(release, kind).stat().st_size <= archive.BYTES_MAX for kind in archive.KINDS)


def test_the_metadata_is_consistent(servers):
    servers.cli("fsadmin", "doctor", "metadata")


def test_an_overwritten_object_has_its_last_generation(servers, s3, part, expected, store):
    at = {"Bucket": part, "Key": "s3/implicit/overwritten"}
    assert_same(servers.document("fs", "stat", f"/{part}/{at['Key']}"), expected["overwritten"], ["cachedPercent"])
    found = s3.get_object(**at)
    assert (found["Body"].read(), found["ContentType"]) == (b"second generation", "text/csv")
    assert (found["Metadata"], tags(s3, **at)) == ({"generation": "2"}, {"team": "storage"})
    assert found["ETag"].strip('"') == hashlib.md5(b"second generation").hexdigest()

    s3.put_object(**at, Body=b"third generation", IfMatch=found["ETag"])
    assert read(s3, at["Key"], part) == (store / at["Key"]).read_bytes() == b"third generation"


def test_an_open_draft_is_kept_and_neither_shows_nor_blocks_its_path(servers, s3, part, expected, store):
    draft = servers.document("fs", "stat", expected["draft"]["path"])
    assert_same(draft, expected["draft"])
    assert (draft["completed"], draft["owner"]) == (False, USER)
    assert read(s3, "s3/drafted", part) == (store / "s3/drafted").read_bytes() == b"committed"

    s3.put_object(Bucket=part, Key="s3/drafted", Body=b"written again")
    assert read(s3, "s3/drafted", part) == b"written again"


def test_links_attributes_and_generations_that_are_only_in_the_cache(servers, part):
    top = f"/{part}/posix"
    assert sorted(cached_percent(servers, top)) == ["dangling", "file", "link", "replaced"]
    for name, target in {"link": "file", "dangling": "../no/such/file"}.items():
        assert f"symlink: {target}" in servers.cli("fs", "stat", f"{top}/{name}").splitlines()
    file = servers.document("fs", "stat", f"{top}/file")
    assert (file["persistence"], file["lastModificationTimeMs"]) == ("NOT_PERSISTED", 1_100_000_000_000)
    assert_same(file["xattr"], {"user.text": "value", "user.binary": "0x00ff"})
    assert servers.cli("fs", "cat", f"{top}/file") == "only in the cache"
    assert servers.cli("fs", "cat", f"{top}/replaced") == "renamed"

    servers.cli("fs", "mv", f"{top}/dangling", f"/{part}/moved")
    assert "symlink: ../no/such/file" in servers.cli("fs", "stat", f"/{part}/moved").splitlines()


def test_a_mount_follows_the_links(servers):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Mount(servers, "/") as mount:
        for part in PARTS:
            link = mount / f"{part}/posix/link"
            assert (os.readlink(link), link.read_text()) == ("file", "only in the cache")
            assert (link.stat().st_atime, os.getxattr(link, "user.binary")) == (1_000_000_000, b"\0\xff")


def test_access_keys_sign_requests_unless_they_were_revoked(servers, s3, part, expected):
    listed = {key["accessKeyId"]: key for key in servers.documents("s3key", "ls", USER)}
    assert len(listed) == len(PARTS)
    assert_same(listed[expected["key"]["accessKeyId"]], expected["listedKey"])
    s3.put_object(Bucket=part, Key="s3/signed", Body=b"")
    assert servers.document("fs", "stat", f"/{part}/s3/signed")["owner"] == USER
    with fails("InvalidAccessKeyId"):
        servers.endpoint(expected["revokedKey"]).client().list_buckets()


def test_an_open_multipart_upload_completes(s3, part, expected, store):
    at, upload = {"Bucket": part, "Key": "s3/multipart"}, {"UploadId": expected["upload"]["id"]}
    uploads = s3.list_multipart_uploads(Bucket=part)["Uploads"]
    assert [(it["Key"], it["UploadId"]) for it in uploads] == [(at["Key"], upload["UploadId"])]
    (first,) = s3.list_parts(**at, **upload)["Parts"]
    assert (first["PartNumber"], first["Size"], first["ETag"]) == (1, len(FIRST_PART), expected["upload"]["etag"])

    second = s3.upload_part(**at, **upload, PartNumber=2, Body=b"end")
    parts = [{"PartNumber": number, "ETag": it["ETag"]} for number, it in enumerate([first, second], 1)]
    s3.complete_multipart_upload(**at, **upload, MultipartUpload={"Parts": parts})
    found = s3.get_object(**at)
    assert found["Body"].read() == (store / at["Key"]).read_bytes() == FIRST_PART + b"end"
    assert (found["ContentType"], found["Metadata"], tags(s3, **at)) == ("video/mp4", {"camera": "7"}, {"state": "raw"})


def test_finished_jobs_keep_their_results_and_can_be_retried(servers, part, expected, store):
    jobs = expected["jobs"]
    for name in ["completed", "failed", "canceled"]:
        job = servers.document("job", "stat", jobs[name]["jobId"])
        assert job["status"] == name.upper()
        assert_same(job, jobs[name])
    assert servers.cli("fs", "cat", f"/{part}/jobs/copy/a") == "a" * 4000

    (store / "jobs/missing").write_text("found")
    retried = servers.document("job", "retry", jobs["failed"]["jobId"])
    assert (retried["status"], retried["total"]) == ("COMPLETED", {"files": 2, "bytes": 6})
    assert servers.document("job", "free", "--dryrun", f"/{part}/jobs/source")["jobId"] > jobs["running"]["jobId"]


def test_a_running_job_resumes_from_its_cursor(servers, part, expected):
    before = expected["jobs"]["running"]
    assert (before["status"], before["done"]["files"]) == ("RUNNING", 1)
    job = servers.document("job", "wait", before["jobId"])
    assert_same(job, before, ["status", "updatedMs", "done", "processedBytes"])
    # A job that started over would skip the first file.
    assert (job["status"], job["done"]) == ("COMPLETED", {"files": 2, "bytes": 4001})
    eventually(lambda: cached_percent(servers, f"/{part}/jobs/running") == {"a": 100, "b": 100}, what="both files")


def test_replication_bounds_are_kept(servers, part):
    file = f"/{part}/jobs/source/a"
    assert servers.cli("fs", "setReplication", file) == f"{file}: replicationMin 0, replicationMax 3\n"


def test_sync_points_follow_their_stores(servers, part, store):
    top = f"/{part}/sync"
    points = [point for point in servers.documents("fs", "getSyncPathList") if point["path"].startswith(top)]
    assert {point["path"]: point["prefetch"] for point in points} == {f"{top}/plain": False, f"{top}/prefetch": True}

    for name in ["plain", "prefetch"]:
        (store / "sync" / name / "old").rename(store / "sync" / name / "new")
    eventually(lambda: cached_percent(servers, f"{top}/plain") == {"new": 0}, what="the sync")
    eventually(lambda: cached_percent(servers, f"{top}/prefetch") == {"new": 100}, what="the prefetch")


def test_ttls_expire_only_the_files_that_are_due(servers, part, expected, store):
    top = f"/{part}/ttl"
    rules = [rule for rule in servers.documents("fs", "getTtl") if rule["path"].startswith(top)]
    assert {rule["path"]: (rule["ttlAction"], rule["ttl"], rule["user"]) for rule in rules} == {
        f"{top}/expired": ("DELETE", 1, expected["superuser"]),
        f"{top}/expired/kept": ("DELETE", CENTURY_MS, expected["superuser"]),
        f"{top}/free": ("FREE", 2, expected["superuser"]),
        f"{top}/forget": ("DELETE_ONLY_GOOSEFS", CENTURY_MS, expected["superuser"]),
    }

    checks = servers.metric("TtlChecks") + 2
    eventually(lambda: servers.metric("TtlChecks") >= checks, what="a whole check")
    eventually(lambda: cached_percent(servers, f"{top}/free") == {"file": 0}, what="the eviction")
    assert cached_percent(servers, f"{top}/forget") == cached_percent(servers, f"{top}/expired/kept") == {"file": 100}
    remaining = {str(file.parent.relative_to(store / "ttl")) for file in store.glob("ttl/**/file")}
    assert remaining == {"expired/kept", "free", "forget"}


def test_the_savings_history_is_reported_at_every_resolution(servers, opened, tmp_path):
    saved = tmp_path / archive.BACKUP
    servers.back_up(saved)
    saved.write_bytes(backup.with_history_ending_at(saved.read_bytes(), time.time_ns() // 1_000_000))
    shutil.copy(servers.directory / "secret.key", tmp_path)
    restore(servers.binary, tmp_path, saved)
    # Without its stores and blocks, this cluster reads and writes nothing. It only adds failed requests.
    with local(servers.binary, tmp_path, {}) as restored:
        for part, expected in opened[1].items():
            assert expected["usage"]["readBytes"] >= 3000
            for period in ["1h", "7d", "366d"]:
                usage = restored.usage(part, period)
                for key, count in expected["usage"].items():
                    if key.endswith("Bytes") or key == "directRequests":
                        assert usage[key] == count, (part, period, key)
                    elif key.endswith(("Requests", "Seconds")):
                        assert usage[key] >= count, (part, period, key)
