"""The gateway dates an object by when its content got the key, as a bucket does."""

import os
import subprocess
import time

import pytest

import extras
from conftest import eventually
from freshness.support import documents
from prerequisites import prepare
from s3.gateway import fails, read
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

pytestmark = pytest.mark.shared_cluster

LONG_AGO = 1_000_000_000
# The level of release 0.7.0, which records no key times.
HELD = {"goosefs.feature.level.hold": 26}
# Each script leaves `v2` in the file live/f, or in new/f, with an old modification time.
CHANGES = {
    "mv": ("mv next/f live/f", "live/f"),
    "mv-directory": ("mv next new", "new/f"),
    "cp-p": ("cp -p next/f live/f", "live/f"),
    "tar": ("tar -C next -cf - f | tar -C live -xf -", "live/f"),
    "touch-d": (f"printf v2 >old/f; touch -d @{LONG_AGO} old/f", "old/f"),
}


def next_second():
    """Waits for the start of a second, and returns it. S3 has no finer times."""
    second = int(time.time()) + 1
    eventually(lambda: time.time() >= second, what="the next second")
    return second


def last_modified(s3, key):
    """Returns the time of an object, on which the listing and the headers must agree."""
    (listed,) = s3.list_objects_v2(Bucket="data", Prefix=key)["Contents"]
    assert s3.head_object(Bucket="data", Key=key)["LastModified"] == listed["LastModified"]
    return listed["LastModified"].timestamp()


@pytest.fixture
def start_store(start_cluster, start_local, tmp_path):
    """Starts a cluster whose /data keeps its files in a "bucket", a "directory" or only the "cache"."""

    def start(kind, settings=()):
        if kind != "directory":
            return start_cluster(settings, ["--wPolicy", "MUST_CACHE"] if kind == "cache" else [])
        cluster = start_local(settings)
        (tmp_path / "store").mkdir()
        cluster.cli("ns", "create", "data", f"file://{tmp_path / 'store'}", "--wPolicy", "CACHE_THROUGH")
        return cluster

    return start


@pytest.mark.parametrize("settings", [{}, pytest.param(HELD, marks=pytest.mark.full)], ids=["current", "held"])
@pytest.mark.parametrize("kind", ["bucket", "directory", "cache"])
def test_new_content_with_an_old_time_is_a_new_object(start_store, start_mount, connect, kind, settings):
    cluster = start_store(kind, settings)
    mount, s3 = start_mount(cluster), connect(cluster).client()
    for name in [*CHANGES, "fs-mv"]:
        mount.sh(f"mkdir -p {name}/{{next,live,old}}; cd {name}; printf v2 >next/f; printf v1 | tee live/f >old/f")
    changed = next_second()
    cluster.cli("fs", "mv", "/data/fs-mv/next/f", "/data/fs-mv/moved")
    keys = ["fs-mv/moved"]
    for name, (script, key) in CHANGES.items():
        mount.sh(f"cd {name}; {script}")
        keys.append(f"{name}/{key}")
    assert {key: last_modified(s3, key) >= changed for key in keys} == dict.fromkeys(keys, True)
    for key in keys:
        assert read(s3, key, IfModifiedSince=changed - 1) == b"v2"
        with fails("PreconditionFailed"):
            read(s3, key, IfUnmodifiedSince=changed - 1)
        assert (mount / key).stat().st_mtime < changed


@pytest.mark.parametrize("kind", ["bucket", "directory", "cache"])
def test_attributes_and_a_late_upload_do_not_make_an_object_newer(start_store, start_mount, connect, kind):
    cluster = start_store(kind)
    mount, s3 = start_mount(cluster), connect(cluster).client()
    mount.sh(f"printf x | tee plain touched >$HOME/copied; touch -d @{LONG_AGO} $HOME/copied; cp -p $HOME/copied .")
    keys = ["copied", "plain", "touched"]
    written = [last_modified(s3, key) for key in keys]
    next_second()
    mount.sh("touch -d tomorrow touched; chmod 640 copied touched")
    if kind == "cache":
        cluster.cli("fs", "persist", "/data")
        assert all(it["persistence"] == "PERSISTED" for it in documents(cluster.cli("fs", "ls", "--json", "/data")))
    assert [last_modified(s3, key) for key in keys] == written


def test_an_outside_overwrite_has_its_own_time_unless_that_is_backdated(start_store, connect, tmp_path):
    cluster = start_store("directory")
    s3 = connect(cluster).client()
    for key in ["backdated", "plain"]:
        s3.put_object(Bucket="data", Key=key, Body=b"v1")
    changed = next_second()
    for key, mtime in [("backdated", LONG_AGO), ("plain", changed)]:
        (tmp_path / "store" / key).write_bytes(b"v2")
        os.utime(tmp_path / "store" / key, (mtime, mtime))
    found = next_second()
    assert last_modified(s3, "backdated") >= found
    assert last_modified(s3, "plain") == changed


@pytest.mark.full
@pytest.mark.parametrize("tool", ["aws", "s5cmd"])
@pytest.mark.parametrize("way", ["store", "gateway"])
def test_sync_tools_keep_the_version_that_was_moved_into_place(gateway, proxy, bucket, mount, tmp_path, tool, way):
    if way == "store":
        url, endpoint = f"s3://{bucket.name}", proxy.endpoint
        variables = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY, "AWS_REGION": REGION}
    else:
        url, endpoint, variables = "s3://data", gateway.url, gateway.variables()
    environment = clean_environment() | variables | {"AWS_DEFAULT_REGION": REGION, "HOME": str(tmp_path)}
    if tool == "aws":
        command, everything = [extras.environment("awscli") / "aws", "--endpoint-url", endpoint, "s3"], ""
    else:
        command, everything = [prepare("s5cmd"), "--endpoint-url", endpoint], "*"

    def sync(source, target):
        arguments = [f"{source}/{everything}", f"{target}/"]
        subprocess.run([*command, "sync", *arguments], env=environment, check=True, timeout=300)

    (mount / "next").write_text("v2")
    next_second()
    mount.sh("mkdir live; printf v1 >live/f")
    for target in [tmp_path / "first", tmp_path / "second", f"{url}/mirror"]:
        sync(f"{url}/live", target)
    next_second()
    mount.sh("mv next live/f")

    sync(tmp_path / "first", f"{url}/live")
    assert bucket.get("live/f") == b"v2"
    sync(f"{url}/live", f"{url}/mirror")
    assert bucket.get("mirror/f") == b"v2"
    # Unless the sizes differ, `aws s3 sync` never downloads a newer object.
    sync(f"{url}/live", tmp_path / "second")
    assert (tmp_path / "second/f").read_text() == {"aws": "v1", "s5cmd": "v2"}[tool]
