"""A network path with a long round trip. Unlike a proxy, it also delays handshakes and acknowledgements."""

import fcntl
import os
import queue
import select
import struct
import subprocess
import threading
import time

TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001
DEVICE = "longpath"
PACKET_BYTES_MAX = 1 << 16
POLL_SECONDS = 0.05


class LongPath:
    """Connects clients of the address `FAR` to servers that listen on `NEAR`. Use it in a private network namespace.

    Each packet for `FAR` returns with its addresses exchanged, which leaves its checksums valid.
    """

    NEAR = "10.78.0.1"
    FAR = "10.78.0.2"

    def __init__(self) -> None:
        self.round_trip_seconds = 0.0
        self._packets: queue.Queue[tuple[float, bytes] | None] = queue.Queue()
        self._closed = threading.Event()
        self._threads = [threading.Thread(target=work, daemon=True) for work in (self._receive, self._deliver)]

    def __enter__(self) -> "LongPath":
        self._device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self._device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN_WITHOUT_HEADER))
        for command in (f"ip addr add {self.NEAR}/24 dev {DEVICE}", f"ip link set {DEVICE} up"):
            subprocess.run(command.split(), check=True)
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()
        self._packets.put(None)
        for thread in self._threads:
            thread.join()
        os.close(self._device)

    def _receive(self) -> None:
        while not self._closed.is_set():
            if not select.select([self._device], [], [], POLL_SECONDS)[0]:
                continue
            packet = os.read(self._device, PACKET_BYTES_MAX)
            is_version_4 = packet[0] >> 4 == 4
            if is_version_4:
                reflected = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
                self._packets.put((time.monotonic() + self.round_trip_seconds / 2, reflected))

    def _deliver(self) -> None:
        for due, packet in iter(self._packets.get, None):
            if self._closed.wait(due - time.monotonic()):
                return
            os.write(self._device, packet)
