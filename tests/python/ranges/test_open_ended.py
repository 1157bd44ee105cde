"""A program that seeks by `bytes=N-`, as htslib does, makes the gateway fetch little more than it reads."""

import contextlib
import http.client
import random
import socket

import pytest

from conftest import eventually
from fuse.test_dense_reads import worker_metric
from s3.gateway import MIB, read
from stores.s3 import Bucket

KIB = 1 << 10
START = 3 * MIB + 17


@pytest.fixture(scope="module")
def data():
    return random.Random(0).randbytes(16 * MIB)


@pytest.fixture(scope="module")
def bucket(minio_server, data):
    bucket = Bucket(minio_server)
    bucket.put("reads.bam", data)
    return bucket


@contextlib.contextmanager
def seek(gateway, offset):
    """Yields the response to an open-ended range. The connection has a fixed receive buffer."""
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)
        connection.connect(("127.0.0.1", gateway.port))
        connection.sendall(gateway.sign("GET", "/data/reads.bam", headers={"Range": f"bytes={offset}-"}))
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            yield response


def await_idle(cluster, proxy):
    eventually(lambda: worker_metric(cluster, "active_fetches") == 0 and proxy.in_flight == 0, 60)


def test_a_reader_that_stays_within_cached_bytes_causes_no_request(cluster, gateway, s3, data, proxy):
    read(s3, "reads.bam", Range=f"bytes={START}-{START + MIB}")
    await_idle(cluster, proxy)
    proxy.clear()
    for _ in range(3):
        with seek(gateway, START) as response:
            assert response.read(200 * KIB) == data[START : START + 200 * KIB]
            # The gateway gets time to read ahead.
            cluster.cli("fs", "ls", "/")
    await_idle(cluster, proxy)
    assert proxy.requests("GetObject") == []


def test_a_fetch_is_kept_although_its_reader_has_left(cluster, gateway, s3, data, proxy):
    cached_end = 4 * MIB
    read(s3, "reads.bam", Range=f"bytes={START}-{cached_end - 1}")
    await_idle(cluster, proxy)
    with proxy.hold("GetObject") as held:
        with seek(gateway, cached_end - KIB) as response:
            assert response.read(KIB) == data[cached_end - KIB : cached_end]
            held.wait()
        eventually(lambda: gateway.metric("reserved_bytes") == 0)
    await_idle(cluster, proxy)
    proxy.clear()
    assert read(s3, "reads.bam", Range=f"bytes={cached_end}-{cached_end + 9}") == data[cached_end : cached_end + 10]
    assert proxy.requests("GetObject", where=lambda it: it.headers["range"].startswith(f"bytes={cached_end}-")) == []


@pytest.mark.parametrize("offset", [START, 12 * MIB + 17])
@pytest.mark.parametrize("endpoint", ["gateway", "https_gateway"])
def test_a_cold_open_ended_range_is_complete_and_fetched_once(request, data, proxy, endpoint, offset):
    s3 = request.getfixturevalue(endpoint).client()
    assert read(s3, "reads.bam", Range=f"bytes={offset}-") == data[offset:]
    fetches = proxy.requests("GetObject")
    assert sum(fetch.response_bytes for fetch in fetches) <= len(data) - offset + MIB
    assert len(fetches) <= 16


@pytest.mark.parametrize("end", ["", 16 * MIB - 1], ids=["open", "closed"])
def test_the_last_part_of_a_download_is_not_fetched_in_small_steps(s3, data, proxy, end):
    assert read(s3, "reads.bam", Range=f"bytes={8 * MIB}-{end}") == data[8 * MIB :]
    sizes = [fetch.response_bytes for fetch in proxy.requests("GetObject")]
    assert 1 <= len(sizes) <= 4, sizes
