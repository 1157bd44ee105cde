"""A change must not reach the store after a partition, but must wait for a store that is merely slow."""

import contextlib
import ctypes
import os
import socket
import struct
import time
from pathlib import Path

import pytest

from conftest import eventually
from stores.cluster import COMMAND_SECONDS
from stores.proxy import Handler

# Twice the time for which a small change may stay unacknowledged.
SLOW_SECONDS = 4
SO_ATTACH_FILTER = 26


def drop_requests(port, method):
    """Makes this process's sockets on `port` drop the packets that start with `method`, and no others."""
    instructions = [
        (0x30, 0, 0, 12),  # Load the TCP data offset,
        (0x74, 0, 0, 2),  # convert it to bytes,
        (0x07, 0, 0, 0),  # and make it the index.
        (0x80, 0, 0, 0),  # Load the packet's length,
        (0x14, 0, 0, 4),  # and accept a payload of less than four bytes.
        (0x3D, 0, 3, 0),
        (0x40, 0, 0, 0),  # Load the first four bytes, and compare them.
        (0x15, 0, 1, int.from_bytes(method.ljust(4)[:4].encode(), "big")),
        (0x06, 0, 0, 0),  # Drop.
        (0x06, 0, 0, 0xFFFFFFFF),  # Accept.
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    for link in list(Path("/proc/self/fd").iterdir()):
        # Other threads may close their descriptors meanwhile.
        with contextlib.suppress(OSError):
            if os.readlink(link).startswith("socket:"):
                with socket.socket(fileno=os.dup(int(link.name))) as copy:
                    if copy.getsockname() == ("127.0.0.1", port):
                        copy.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


def is_retransmitting(port):
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, _, peer, _, _, _, retransmissions, *_ = line.split()
        if peer.endswith(f":{port:04X}") and int(retransmissions, 16) > 0:
            return True
    return False


@pytest.mark.minio
@pytest.mark.parametrize(
    ("method", "command"),
    [("POST", "rm /data/k"), ("PUT", "mv /data/k /data/moved"), ("PUT", "copyFromLocal {file} /data/new")],
    ids=["delete", "copy", "upload"],
)
def test_a_change_of_a_dead_server_does_not_outlast_a_partition(cluster, bucket, proxy, tmp_path, method, command):
    (tmp_path / "file").write_bytes(bytes(40_000))
    bucket.put("k", b"old")
    cluster.cli("fs", "ls", "/data/k")
    drop_requests(proxy.server_port, method)
    cluster.spawn("fs", *command.format(file=tmp_path / "file").split())
    eventually(lambda: is_retransmitting(proxy.server_port), COMMAND_SECONDS, "the request")
    cluster.kill()
    assert not is_retransmitting(proxy.server_port)


@pytest.mark.minio
def test_a_bulk_delete_waits_for_a_store_that_is_slow_to_read_it(cluster, bucket, proxy, monkeypatch):
    def read_late(handler):
        time.sleep(SLOW_SECONDS)
        handler.relay()

    directory = "/".join(["n" * 200] * 4)
    bucket.put_many({f"d/{directory}/{number}": b"x" for number in range(200)})
    monkeypatch.setattr(Handler, "do_POST", read_late)
    cluster.cli("fs", "rm", "-R", "/data/d")
    assert bucket.keys() == []
    assert sum(len(request.keys) for request in proxy.requests("DeleteObjects")) == 200
