"""The change time and the content type of a file that a mount has renamed."""

import os

import pytest

from conftest import eventually
from stores.quirks import CONDITIONS_ENFORCED, enforce_conditions


def test_an_incremental_backup_has_the_file_that_has_replaced_another(mount, bucket, tmp_path):
    bucket.put_many({"etc/conf": b"old", "etc/conf.new": b"new"})
    backup = f"tar --listed-incremental={tmp_path}/snapshot -C etc -cf"
    # A listing settles the times of the directory, and tar takes a file that is as young as its snapshot for changed.
    newest = max(entry.stat().st_ctime for entry in os.scandir(mount / "etc"))
    clock = tmp_path / "clock"
    eventually(lambda: clock.touch() or clock.stat().st_mtime > newest)
    mount.sh(f"{backup} {tmp_path}/full.tar .")
    modified = (mount / "etc/conf.new").stat().st_mtime_ns
    mount.sh(f"mv etc/conf.new etc/conf; {backup} {tmp_path}/incremental.tar .")
    assert (mount / "etc/conf").stat().st_mtime_ns == modified

    restored = tmp_path / "restored"
    restored.mkdir()
    for archive in ("full", "incremental"):
        mount.sh(f"tar --listed-incremental=/dev/null -C {restored} -xf {tmp_path}/{archive}.tar")
    assert {path.name: path.read_bytes() for path in restored.iterdir()} == {"conf": b"new"}


def test_an_incremental_backup_has_an_object_that_was_replaced_before_the_last_one(cluster, mount, bucket, tmp_path):
    bucket.put("etc/conf", b"old")
    backup = f"tar --listed-incremental={tmp_path}/snapshot -C etc -cf"
    assert os.listdir(mount / "etc") == ["conf"] and (mount / "etc/conf").read_bytes() == b"old"
    bucket.put("etc/conf", b"newer")
    stored = bucket.head("etc/conf")["LastModified"].timestamp()
    clock = tmp_path / "clock"
    eventually(lambda: clock.touch() or clock.stat().st_mtime > stored + 1)
    mount.sh(f"{backup} {tmp_path}/full.tar .")
    assert mount.sh(f"tar -xOf {tmp_path}/full.tar ./conf") == "old"

    cluster.cli("fs", "ls", "-f", "/data/etc")
    eventually(lambda: (mount / "etc/conf").read_bytes() == b"newer")
    mount.sh(f"{backup} {tmp_path}/incremental.tar .")
    assert mount.sh(f"tar -xOf {tmp_path}/incremental.tar ./conf") == "newer"


def test_rsync_and_sed_store_the_type_of_the_final_name(mount, bucket, proxy, tmp_path):
    site = tmp_path / "site"
    site.mkdir()
    for name in ("a.html", "b.css", "plain"):
        (site / name).write_text("one\n")
    mount.sh(f"rsync -rt {site}/ .")
    assert bucket.head("a.html")["ContentType"] == "text/html"
    assert bucket.head("b.css")["ContentType"] == "text/css"
    assert "octet-stream" in bucket.head("plain")["ContentType"]
    assert len(proxy.requests("CopyObject")) == 3

    mount.sh("sed -i s/one/two/ a.html")
    assert bucket.head("a.html")["ContentType"] == "text/html"
    mount.sh("echo three >>a.html")
    assert bucket.head("a.html")["ContentType"] == "text/html"
    assert bucket.get("a.html") == b"two\nthree\n"


def test_a_rename_changes_no_other_type(mount, bucket):
    bucket.put("foreign", b"data")
    bucket.put("typed", b"data", ContentType="text/x-own")
    # An append makes GooseFS the last writer of an object.
    mount.sh("echo >>typed; echo >own.css; echo >own.bin")
    names = ("foreign", "typed", "own.css", "own.bin")
    types = {name: bucket.head(name)["ContentType"] for name in names}
    for name in names:
        os.rename(mount / name, mount / f"{name}.html")
    assert {name: bucket.head(f"{name}.html")["ContentType"] for name in names} == types


def test_a_store_that_refuses_to_change_the_type_still_renames(mount, bucket, proxy):
    def replaces_headers(request):
        return "x-amz-metadata-directive" in request.headers

    refusals = proxy.refuse("CopyObject", where=replaces_headers, status=400, code="InvalidArgument")
    mount.sh("echo one >temporary; mv temporary a.html")
    assert len(refusals.requests) == 1
    assert bucket.contents() == {"a.html": b"one\n"}


@pytest.mark.parametrize("is_enforcing", [False, True], ids=["ignoring", "enforcing"])
def test_the_type_costs_no_request(start_cluster, start_mount, bucket, proxy, is_enforcing):
    if is_enforcing:
        enforce_conditions(proxy, bucket)
    mount = start_mount(start_cluster(flags=["--freshness", "1h"] + [CONDITIONS_ENFORCED] * is_enforcing))

    def requests_to_rename(target):
        mount.sh("echo one >temporary; ls")
        proxy.clear()
        os.rename(mount / "temporary", mount / target)
        return sorted(request.operation for request in proxy.requests())

    assert requests_to_rename("plain") == requests_to_rename("a.html")
    assert bucket.head("a.html")["ContentType"] == "text/html"
