"""A mount at its default timeouts, behind a proxy that buffers, and on a store that answers late or never."""

import subprocess
import threading
import time

import pytest

from networks.data import MIB, content, put_in_parts
from stores.proxy import Handler, Proxy

pytestmark = pytest.mark.full

WAIT_SECONDS = 400
LATE_BODY_SECONDS = 20
# The figure in the manual.
SILENT_STORE_SECONDS_MAX = 70


class LateBodies(Handler):
    """Sends the headers of each download at once, and its body later."""

    def end_headers(self):
        super().end_headers()
        if self.command == "GET" and "range" in self.headers:
            threading.Event().wait(LATE_BODY_SECONDS)


# The link needs 51 s, or 121 s, which is longer than both a part and the mount wait at first.
@pytest.mark.parametrize("size, ratio_max", [(64_000_000, 1.05), (144 * MIB, 1.3)], ids=["8-parts", "18-parts"])
def test_cp_through_a_buffering_proxy_sends_the_bytes_about_once(
    start_remote, mount_bucket, spawn, bucket, cleanup, tmp_path, size, ratio_max
):
    data = content(size)
    (tmp_path / "source").write_bytes(data)
    proxy = cleanup.enter_context(Proxy(start_remote("office").port))
    mount = mount_bucket(proxy)
    assert spawn("cp", tmp_path / "source", mount / "file").wait(WAIT_SECONDS) == 0
    assert bucket.contents() == {"file": data}
    assert sum(request.request_bytes for request in proxy.requests("UploadPart")) < ratio_max * size
    assert bucket.open_uploads() == []


def test_a_file_whose_bodies_follow_their_headers_after_20_seconds_is_read(mount_bucket, bucket, proxy):
    data = content(3 * MIB)
    put_in_parts(bucket, "file", data)
    proxy.serves_hedges = True
    proxy.RequestHandlerClass = LateBodies
    mount = mount_bucket(proxy)
    assert subprocess.check_output(["cat", mount / "file"], timeout=WAIT_SECONDS) == data


def test_reads_fail_within_70_seconds_if_the_store_never_answers(start_remote, mount_bucket, bucket):
    files = {"small/file": content(1000), "large/file": content(20 * MIB)}
    bucket.put_many(files)
    remote = start_remote("standard")
    mount = mount_bucket(remote)
    subprocess.check_call(["ls", "-l", mount / "small", mount / "large"])
    remote.silence()
    started = time.monotonic()
    readers = [
        subprocess.Popen(["cat", mount / name], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) for name in files
    ]
    errors = [reader.communicate(timeout=WAIT_SECONDS)[1] for reader in readers]
    assert all(b"Input/output error" in error for error in errors), errors
    assert time.monotonic() - started < SILENT_STORE_SECONDS_MAX
