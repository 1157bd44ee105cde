"""`goosefs mount` of a bucket that is slow, far away or late."""

import re
import subprocess

import pytest

from full_cache.conftest import full
from launcher import eventually
from networks.data import MIB, SHORT_TIMEOUTS, content, put_in_parts

WAIT_SECONDS = 240


@pytest.mark.parametrize("settings, size", [(SHORT_TIMEOUTS, 30 * MIB), full({}, 112 * MIB)], ids=["short", "default"])
def test_cp_succeeds_over_a_slow_uplink(start_remote, mount_bucket, spawn, bucket, tmp_path, settings, size):
    data = content(size)
    (tmp_path / "source").write_bytes(data)
    remote = start_remote("office")
    mount = mount_bucket(remote, settings)
    assert spawn("cp", tmp_path / "source", mount / "file").wait(WAIT_SECONDS) == 0
    assert bucket.contents() == {"file": data}
    assert remote.traffic().up_bytes < 1.25 * size
    assert bucket.open_uploads() == []


@pytest.mark.full
def test_a_part_that_gets_no_response_is_sent_again(start_remote, mount_bucket, spawn, bucket, tmp_path):
    data = content(40 * MIB)
    (tmp_path / "source").write_bytes(data)
    remote = start_remote("standard")
    mount = mount_bucket(remote)
    remote.silence(method="PUT", target="partNumber=2", times=1)
    copy = spawn("cp", tmp_path / "source", mount / "file")
    eventually(lambda: remote.traffic().faults == 1, 60, "the silent part")
    # The part is due again after about 20 s.
    eventually(lambda: remote.traffic().up_bytes > len(data) + MIB, 30, "a second attempt")
    assert copy.wait(WAIT_SECONDS) == 0
    assert bucket.contents() == {"file": data}
    assert remote.traffic().up_bytes < 1.5 * len(data), "more than the silent part was sent again"


def test_an_upload_completes_if_the_store_kept_the_first_attempt_at_a_part(
    start_remote, mount_bucket, spawn, bucket, proxy, tmp_path
):
    data = content(9 * MIB)
    (tmp_path / "source").write_bytes(data)
    mount = mount_bucket(start_remote("standard", proxy.server_port))

    def is_second(request):
        return request.query["partNumber"] == "2"

    proxy.refuse("UploadPart", where=is_second, status=500, code="InternalError", after=True, times=1)
    # Under KMS, each attempt gets an ETag of its own.
    proxy.respond("UploadPart", where=is_second, headers={"ETag": f'"{"0" * 32}"'}, skip=1)
    assert spawn("cp", tmp_path / "source", mount / "file").wait(WAIT_SECONDS) == 0
    assert bucket.contents() == {"file": data}
    assert [request.status for request in proxy.requests("CompleteMultipartUpload")] == [400, 200]
    assert len(proxy.requests("CreateMultipartUpload")) == 1


# The slower connections keep the CPU from limiting the rate on a busy machine.
@pytest.mark.parametrize(
    "rates, size", [({"connection_bytes_per_s": 500_000}, 256 * MIB), full({}, 1024 * MIB)], ids=["slower", "default"]
)
def test_a_cold_large_file_gets_more_than_16_connections(start_remote, mount_bucket, spawn, bucket, rates, size):
    put_in_parts(bucket, "file", content(size))
    remote = start_remote("wide", **rates)
    reader = spawn("cat", mount_bucket(remote) / "file")

    def is_wide():
        # One connection may carry a metadata request.
        return remote.traffic().max_in_flight > 17

    eventually(lambda: is_wide() or reader.poll() is not None, WAIT_SECONDS, "the end of the read")
    assert is_wide(), remote.traffic()
    assert not reader.poll()


def requested_range(request):
    first, last = re.fullmatch(r"bytes=(\d+)-(\d+)", request.headers["range"]).groups()
    return range(int(first), int(last) + 1)


def test_a_silent_get_is_repeated_before_it_times_out(start_remote, mount_bucket, spawn, bucket, proxy, tmp_path):
    data = content(96 * MIB)
    (tmp_path / "source").write_bytes(data)
    bucket.put("file", data)
    proxy.serves_hedges = True
    mount = mount_bucket(start_remote("standard", proxy.server_port))
    with proxy.hold("GetObject", "file", lambda request: 64 * MIB in requested_range(request), times=1) as held:
        reader = spawn("cmp", tmp_path / "source", mount / "file")
        held.wait()

        def attempts():
            return proxy.requests("GetObject", "file", lambda request: 64 * MIB in requested_range(request))

        # The request would time out after 15 s.
        eventually(lambda: len(attempts()) > 1, 10, "a second request")
        assert reader.wait(WAIT_SECONDS) == 0


@pytest.mark.full
def test_a_listing_that_takes_18_seconds_succeeds(start_remote, mount_bucket, bucket):
    bucket.put_many({"slow/a": b"first", "slow/b": b"second"})
    remote = start_remote("standard")
    mount = mount_bucket(remote)
    remote.delay(18, method="GET", target="prefix=slow")
    assert subprocess.check_output(["cat", mount / "slow/a"], timeout=WAIT_SECONDS) == b"first"
    assert subprocess.check_output(["ls", mount / "slow"], timeout=WAIT_SECONDS) == b"a\nb\n"
    assert remote.traffic().faults > 0
