"""The mount of a store reuses its master's lookups, and must still see every change that the master knows of."""

import contextlib
import errno
import re
import ssl
import urllib.parse
import urllib.request

import pytest

from conftest import eventually
from fuse.account import Account
from fuse.conftest import fails

OLD = b"old" * 1000
NEW = b"newer" * 1000
OPENS = 50
# The kernel then asks about nothing by itself, so only `open` can notice a change.
LONG_TIMEOUTS = ["-o", "attr_timeout=600,entry_timeout=600"]


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        yield account


def lookups(user, mount):
    """Returns the number of lookups that the mount's master has served."""
    login = re.search(r"https://\S+", user.cli("--mount", mount.path, "fsadmin", "ui"))[0]
    context = ssl.create_default_context(cafile=mount.directory("state") / "ca.pem")
    browser = urllib.request.build_opener(
        urllib.request.ProxyHandler({}),
        urllib.request.HTTPSHandler(context=context),
        urllib.request.HTTPCookieProcessor(),
    )
    browser.open(login, timeout=60).close()
    with browser.open(urllib.parse.urljoin(login, "/metrics/prometheus"), timeout=60) as page:
        return int(re.search(r'request_seconds_count{method="Lookup",.* (\d+)', page.read().decode())[1])


@pytest.fixture
def mount_warm(user, bucket):
    """Returns a function that mounts the bucket, and reads its file until that takes no call."""

    def is_warm(mount):
        before = lookups(user, mount)
        for _ in range(OPENS):
            assert (mount / "d/f").read_bytes() == OLD
        return lookups(user, mount) == before

    def mount_warm(*flags):
        bucket.put("d/f", OLD)
        mount = user.mount(f"s3://{bucket.name}", "--freshness", "1h", *LONG_TIMEOUTS, *flags)
        assert (mount / "d/f").read_bytes() == OLD
        eventually(lambda: is_warm(mount), what=f"{OPENS} opens without a call")
        return mount

    return mount_warm


@pytest.mark.parametrize("flags", [[], ["--read-only"]], ids=["writable", "read-only"])
def test_a_forced_recheck_shows_an_outside_write_at_once(user, bucket, mount_warm, flags):
    mount = mount_warm(*flags)
    bucket.put("d/f", NEW)
    user.cli("fs", "loadMetadata", "-R", "-F", "mnt/d")
    assert (mount / "d/f").read_bytes() == NEW


def test_a_change_that_another_file_reveals_is_seen_at_once(bucket, mount_warm):
    mount = mount_warm()
    bucket.put_many({"d/f": NEW, "d/_SUCCESS": b""})
    # With a duration, a listed directory would deny the new name, but this one was never listed.
    assert (mount / "d/_SUCCESS").exists()
    assert (mount / "d/f").read_bytes() == NEW


def test_a_removal_by_a_command_is_seen_at_once(user, mount_warm):
    mount = mount_warm()
    user.cli("--mount", "mnt", "fs", "rm", f"file://{mount.path}/d/f")
    with fails(errno.ENOENT):
        (mount / "d/f").read_bytes()


def test_an_evicted_file_is_confirmed_again(user, bucket, mount_warm):
    mount = mount_warm("-o", "direct_io")
    user.cli("fs", "free", "mnt/d/f")
    eventually(lambda: '"cachedBytes":0' in user.cli("fs", "du", "-s", "--json", "mnt/d").replace(" ", ""))
    bucket.put("d/f", NEW)
    assert (mount / "d/f").read_bytes() == NEW


def test_a_file_that_is_replaced_while_it_is_open_stays_readable(mount_warm):
    mount = mount_warm("-o", "direct_io")
    with open(mount / "d/f", "rb") as file:
        (mount / "d/new").write_bytes(NEW)
        (mount / "d/new").replace(mount / "d/f")
        assert file.read() == OLD
    assert (mount / "d/f").read_bytes() == NEW
