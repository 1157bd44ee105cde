"""A refusal's cause decides the errno, whatever the file's name."""

import errno
import os

import pytest

from fuse.conftest import fails

# These names contain phrases from which clients up to 0.3.0 infer the cause.
MISLEADING_NAMES = ["the store denied access: no", "a: File name too long", "it was removed or rewritten"]
# The store's status and code, and the errnos of a write or mkdir and of a rename.
REFUSALS = [
    (400, "InvalidRequest", errno.EINVAL, errno.EIO),
    (400, "KeyTooLongError", errno.ENAMETOOLONG, errno.ENAMETOOLONG),
    (403, "AccessDenied", errno.EACCES, errno.EACCES),
    (507, "QuotaExceeded", errno.ENOSPC, errno.ENOSPC),
]


def check_errnos(mount, proxy, name):
    """The three calls fail in a worker, in a master, and with a journaled outcome."""
    source = mount / name
    source.write_bytes(b"1")
    for status, code, of_write, of_rename in REFUSALS:
        with proxy.refuse(("PutObject", "CopyObject"), status=status, code=code):
            with fails(of_write):
                (mount / f"{name}.file.{code}").write_bytes(b"1")
            with fails(of_write):
                (mount / f"{name}.directory.{code}").mkdir()
            with fails(of_rename):
                source.rename(mount / f"{name}.moved")


def test_a_name_does_not_change_the_errno(mount, proxy):
    for name in MISLEADING_NAMES:
        check_errnos(mount, proxy, name)


@pytest.mark.full
@pytest.mark.parametrize("old", ["servers", "mount"])
def test_errnos_are_the_same_with_earlier_releases(start_cluster, start_mount, proxy, recent_binary, old):
    current = os.environ["GOOSEFS_BIN"]
    cluster = start_cluster(binary=recent_binary if old == "servers" else current)
    cluster.binary = recent_binary if old == "mount" else current
    check_errnos(start_mount(cluster), proxy, "plain")
