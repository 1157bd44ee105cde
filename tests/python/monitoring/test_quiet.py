"""A cluster that has almost no work."""

import time

from conftest import get


def test_pauses_between_calls_are_not_an_overload(start_local):
    # The limit is far below the pauses. The client retries a refused call, so only the counter shows it.
    cluster = start_local({"goosefs.master.overload.wait": "10ms"})
    client = cluster.client()
    for _ in range(8):
        time.sleep(1)
        assert client.exists("/")
    assert "Master_RefusedCalls 0" in get(cluster.ports["web"], "/metrics").splitlines()
