"""`goosefs mount` continues with the state and cache that an earlier release has left for the same store."""

import os
import stat
import types

import pytest

from fuse.mount import why_unavailable
from stores.s3 import Bucket
from upgrade import archive, store_mount
from upgrade.conftest import cases
from upgrade.servers import find_program, supported_level
from upgrade.store_mount import CACHED, LINKS, MODES, PINNED, UNCACHED

# In place of a release: the current binary writes the archive, and the previous release opens it.
ROLLBACK = "rollback"
ARCHIVES = cases(archive.releases("mount"), archive.MOUNT_KINDS)
ARCHIVES += [pytest.param((ROLLBACK, kind), marks=pytest.mark.full) for kind in archive.MOUNT_KINDS]


@pytest.fixture(params=ARCHIVES, ids="-".join)
def reopened(request, tmp_path, moto_server):
    if reason := why_unavailable():
        pytest.skip(reason)
    release, kind = request.param
    binary = find_program(os.environ.get("GOOSEFS_BIN", "goosefs"))
    path = archive.path(release, kind, "mount")
    if release == ROLLBACK:
        old_binary = request.getfixturevalue("old_binary")
        path = tmp_path / path.name
        hold = f"-Dgoosefs.feature.level.hold={supported_level(old_binary)}"
        store_mount.write(binary, kind, Bucket(moto_server), path, hold)
        binary = old_binary
    home = tmp_path / "home"
    home.mkdir()
    bucket = Bucket(moto_server, archive.unpack(path, home)["bucket"])
    store_mount.fill_store(bucket, CACHED | UNCACHED)
    store_mount.rename_for(home, bucket)
    with store_mount.account(binary, home, moto_server) as (user, proxy):
        # Every open compares the cached version with the store's, however young the archive is.
        mount = user.mount(store_mount.uri(bucket), "--freshness", "strict")
        yield types.SimpleNamespace(user=user, mount=mount, bucket=bucket, proxy=proxy)
    # pytest shows this only for a failed test.
    print((mount.directory("state") / "fuse.log").read_text(errors="replace")[-4000:])


def test_links_modes_pins_and_cached_files_survive(reopened):
    user, mount, proxy = reopened.user, reopened.mount, reopened.proxy
    assert sorted(os.listdir(mount.path)) == ["d", "dangling", "link", "private", "unread"]
    assert {path: os.readlink(mount / path) for path in LINKS} == LINKS
    assert {path: (mount / path).read_bytes() for path in CACHED} == CACHED
    assert (mount / "link").read_bytes() == CACHED["d/large"]
    assert {path: stat.S_IMODE((mount / path).stat().st_mode) for path in MODES} == MODES
    assert proxy.requests("GetObject") == []

    # The proxy does see the requests for a file that was not cached.
    assert {path: (mount / path).read_bytes() for path in UNCACHED} == UNCACHED
    assert {request.key for request in proxy.requests("GetObject")} == {f"prefix/{path}" for path in UNCACHED}

    site = {"GOOSEFS_CONFIG_FILE": str(mount.directory("state") / "client-site.properties")}
    assert user.run("fs", "pin", variables=site).stdout.splitlines() == [f"/{reopened.bucket.name}/{PINNED}"]
    (mount / "d/new").write_bytes(b"new")
    assert reopened.bucket.get("prefix/d/new") == b"new"
    user.cli("umount", mount.path)
