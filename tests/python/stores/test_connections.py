"""Long-lived connections of the official client."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from goosefs import WriteType

READER = """
import sys, goosefs
goosefs.enable_tracing()
fs = goosefs.Goosefs(goosefs.Config(sys.argv[1]))
for _ in range(int(sys.argv[2])):
    assert fs.read_file("/f") == bytes(1000)
"""


def test_small_reads_do_not_use_up_the_connections_allowance_of_late_frames(start_local):
    """The HTTP/2 library closes a connection after 100,000 frames for closed streams, and logs each of them."""
    cluster = start_local(environment={"RUST_LOG": "info,h2::proto::streams::streams=debug"})
    fs = cluster.client()
    fs.write_file("/f", bytes(1000), write_type=WriteType.MustCache)
    reads = 3000
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(fs.read_file, ["/f"] * reads)) == {bytes(1000)}
    # A stalled client may still miss the second for which a finished read stays open.
    assert cluster.output().count("for old stream") <= reads // 1000


def test_small_reads_do_not_use_up_the_clients_allowance_of_late_trailers(start_local):
    """The client cancels a read once it has the data, and closes its connection after 1,024 late trailers."""
    cluster = start_local()
    cluster.client().write_file("/f", bytes(1000), write_type=WriteType.MustCache)
    reads = 3000
    command = [sys.executable, "-c", READER, cluster.address, str(reads)]
    environment = os.environ | {"RUST_LOG": "h2::proto=debug"}
    log = subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stderr
    assert "h2::proto" in log
    # The client's threads may still race between two frames of one packet.
    assert log.count("for old stream") <= reads // 20
