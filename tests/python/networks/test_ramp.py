"""The round trips and bytes of `cat` and `head` on a mount, with a late store and a quick one."""

import subprocess

import pytest

from launcher import eventually
from networks.data import MIB, content
from networks.test_mount import WAIT_SECONDS, requested_range

DATA = content(12 * MIB)
LATE_SECONDS = 3


@pytest.fixture
def cold_file(start_remote, mount_bucket, bucket, proxy):
    """Returns the path of a cold file whose first GET takes the given number of seconds."""

    def mount(seconds):
        bucket.put("file", DATA)
        remote = start_remote("standard", proxy.server_port)
        remote.delay(seconds, method="GET", target="/file", times=1)
        return mount_bucket(remote) / "file"

    return mount


def requested_bytes(proxy):
    return sum(len(requested_range(request)) for request in proxy.requests("GetObject"))


def distinct_bytes(proxy):
    """Counts a request that was sent again only once."""
    return sum(map(len, {requested_range(request) for request in proxy.requests("GetObject")}))


def test_cat_requests_the_whole_file_in_its_second_round_trip_to_a_late_store(cold_file, spawn, proxy):
    path = cold_file(LATE_SECONDS)
    with proxy.hold("GetObject", where=lambda request: requested_range(request).start > 0):
        reader = spawn("cat", path)
        eventually(lambda: distinct_bytes(proxy) == len(DATA), 60, "requests for the whole file")
    assert reader.wait(WAIT_SECONDS) == 0
    assert path.read_bytes() == DATA
    assert requested_bytes(proxy) == len(DATA)


def test_cat_requests_each_byte_of_a_quick_store_once(cold_file, proxy):
    assert subprocess.check_output(["cat", cold_file(0)], timeout=WAIT_SECONDS) == DATA
    assert requested_bytes(proxy) == len(DATA)
    # The kernel's first reads take up to two requests, and each range of 4 MiB takes one.
    assert len(proxy.requests("GetObject")) <= 5


@pytest.mark.parametrize("seconds", [LATE_SECONDS, 0], ids=["late", "quick"])
def test_head_takes_one_small_request(cold_file, proxy, seconds):
    assert subprocess.check_output(["head", "-c", "1000", cold_file(seconds)], timeout=WAIT_SECONDS) == DATA[:1000]
    assert len(proxy.requests("GetObject")) == 1
    assert requested_bytes(proxy) <= MIB
