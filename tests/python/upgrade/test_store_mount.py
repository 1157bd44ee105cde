"""`goosefs mount` continues with the state and cache that an earlier release has left for the same store."""

import contextlib
import os
import shutil
import stat
import types

import pytest

from fuse.conftest import needs_root
from fuse.mount import why_unavailable
from stores.s3 import Bucket
from upgrade import archive, store_mount
from upgrade.conftest import cases
from upgrade.servers import find_program, supported_level
from upgrade.store_mount import CACHED, HOST_LINK, HOSTS, LINKS, MODES, PINNED, STATES, UNCACHED

# In place of a release: the current binary writes the archive, and the previous release opens it.
ROLLBACK = "rollback"
# Every open compares the cached version with the store's, however young the archive is.
STRICT = ("--freshness", "strict")


def archives(family, kinds):
    rollbacks = [pytest.param((ROLLBACK, kind), marks=pytest.mark.full) for kind in kinds]
    return cases(archive.releases(family), kinds) + rollbacks


@pytest.fixture
def reopen(request, tmp_path, moto_server):
    """Unpacks an archive as a home directory, and returns its user, its bucket and the proxy in front of that."""
    if reason := why_unavailable():
        pytest.skip(reason)
    home = tmp_path / "home"
    home.mkdir()

    def unpack(family, release, kind):
        binary = find_program(os.environ.get("GOOSEFS_BIN", "goosefs"))
        path = archive.path(release, kind, family)
        if release == ROLLBACK:
            old_binary = request.getfixturevalue("old_binary")
            path = tmp_path / path.name
            hold = f"-Dgoosefs.feature.level.hold={supported_level(old_binary)}"
            if family == "mount":
                store_mount.write(binary, kind, Bucket(moto_server), path, hold)
            elif shutil.which("bindfs"):
                store_mount.write_hosts(binary, Bucket(moto_server), path, hold)
            else:
                pytest.skip("bindfs is not installed")
            binary = old_binary
        bucket = Bucket(moto_server, archive.unpack(path, home)["bucket"])
        store_mount.fill_store(bucket, CACHED | UNCACHED)
        store_mount.rename_for(home, bucket)
        user, proxy = stack.enter_context(store_mount.account(binary, home, moto_server))
        return types.SimpleNamespace(user=user, bucket=bucket, proxy=proxy)

    with contextlib.ExitStack() as stack:
        yield unpack
    # pytest shows this only for a failed test.
    for log in (home / STATES).glob("*/fuse.log"):
        print(log.read_text(errors="replace")[-4000:])


def check_and_unmount(reopened, mount):
    user = reopened.user
    proxy = reopened.proxy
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


@pytest.mark.parametrize("case", archives("mount", archive.MOUNT_KINDS), ids="-".join)
def test_links_modes_pins_and_cached_files_survive(reopen, case):
    reopened = reopen("mount", *case)
    check_and_unmount(reopened, reopened.user.mount(store_mount.uri(reopened.bucket), *STRICT))


@needs_root
@pytest.mark.parametrize("case", archives("hosts", [archive.HOSTS_KIND]), ids="-".join)
def test_each_host_of_a_shared_home_finds_its_own_state(reopen, case):
    reopened = reopen("hosts", *case)
    for host in HOSTS:
        reopened.bucket.delete("prefix/d/new")
        reopened.proxy.clear()
        mount = reopened.user.mount_on_host(host, store_mount.uri(reopened.bucket), *STRICT)
        assert os.readlink(mount / HOST_LINK) == host
        check_and_unmount(reopened, mount)
