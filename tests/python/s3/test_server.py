"""Start-up, HTTPS, monitoring, timeouts and overload."""

import contextlib
import io
import socket

import pytest

from conftest import eventually
from s3.gateway import MIB, Response, read


def test_local_uses_a_free_port_if_the_s3_port_is_taken(start_local, connect):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        cluster = start_local({"goosefs.proxy.web.port": port})
        assert connect(cluster).request("GET", "/").status == 200
        flags = [f"-Dgoosefs.work.dir={cluster.directory}", "-Dgoosefs.proxy.web.bind.host=127.0.0.1"]
        done = cluster.run("proxy", *flags, f"-Dgoosefs.proxy.web.port={port}")
        assert done.returncode == 1 and "goosefs.proxy.web.port" in done.stderr


def test_health_and_metrics(gateway, s3):
    assert [gateway.unsigned("GET", path).status for path in ["/healthz", "/readyz"]] == [200, 200]
    s3.create_bucket(Bucket="metrics")
    s3.put_object(Bucket="metrics", Key="prometheus", Body=b"12345")
    assert read(s3, "prometheus", "metrics") == b"12345"
    assert gateway.metric('request_seconds_count{operation="GetObject",status="200"}') == 1
    assert gateway.metric("sent_bytes_total") == gateway.metric("received_bytes_total") == 5


def test_https_with_trailing_checksums(https_gateway, bucket):
    s3 = https_gateway.client()
    for data in [b"", b"small", b"large" * 2 * MIB]:
        s3.upload_fileobj(io.BytesIO(data), "data", "k")
        assert read(s3, "k") == bucket.get("k") == data
        head = s3.head_object(Bucket="data", Key="k", ChecksumMode="ENABLED")
        assert "ChecksumCRC32" in head and "ContentEncoding" not in head


def test_idle_clients_are_disconnected(start_cluster, connect, bucket):
    bucket.put("large", bytes(24 * MIB))
    gateway = connect(start_cluster({"goosefs.proxy.s3.idle.timeout": "2s"}))
    with (
        gateway.connect() as silent,
        gateway.connect(gateway.sign("PUT", "/data/k", b"body")[:-1]) as writer,
        gateway.connect(gateway.sign("HEAD", "/data")) as finished,
        gateway.connect(gateway.sign("GET", "/data/large")),
    ):
        assert Response.read(writer).code == "RequestTimeout"
        assert Response.read(finished, "HEAD").status == 200
        assert silent.recv(1) == finished.recv(1) == b""
        eventually(lambda: gateway.metric("reserved_bytes") == 0, 60, "the stalled download to end")


@pytest.mark.parametrize("limit", [{"goosefs.proxy.s3.memory.size": "32MB"}, {"goosefs.proxy.s3.connections.max": 10}])
def test_overload_answers_slow_down(start_cluster, connect, limit):
    gateway = connect(start_cluster(limit))
    stalled = gateway.sign("PUT", "/data/stalled", headers={"Content-Length": str(100 * MIB)})
    with contextlib.ExitStack() as stack:
        for _ in range(10):
            stack.enter_context(gateway.connect(stalled))
        eventually(lambda: gateway.request("PUT", "/data/k", bytes(2 * MIB)).code == "SlowDown", 60, "overload")
    eventually(lambda: gateway.request("PUT", "/data/k", bytes(2 * MIB)).status == 200, 60, "recovery")
