"""A private network namespace with only loopback, in which `tc` can limit the bandwidth of servers."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator

LOOPBACK_MTU = 65536
# Lets a server make up for a late timer, so that the average rate reaches the limit.
BURST_BYTES = 4 * LOOPBACK_MTU
ENABLE_LIMITS = "tc qdisc add dev lo root handle 1: htb"


@contextlib.contextmanager
def private() -> Iterator[None]:
    """Gives this thread and the processes that it starts their own loopback. Raises OSError without root or `ip`."""
    with open("/proc/thread-self/ns/net", "rb") as original:
        os.unshare(os.CLONE_NEWNET)
        try:
            _run("ip link set lo up")
            yield
        finally:
            os.setns(original, os.CLONE_NEWNET)


@contextlib.contextmanager
def entered(namespace: str) -> Iterator[None]:
    """Moves this thread and the processes that it starts to the network namespace at the path `namespace`."""
    with open("/proc/thread-self/ns/net", "rb") as original, open(namespace, "rb") as other:
        os.setns(other, os.CLONE_NEWNET)
        try:
            yield
        finally:
            os.setns(original, os.CLONE_NEWNET)


def why_limits_unavailable() -> str | None:
    if not all(map(shutil.which, ["unshare", "ip", "tc"])):
        return "needs unshare, ip and tc"
    probe = subprocess.run(["unshare", "--net", *ENABLE_LIMITS.split()], capture_output=True, text=True)
    return f"needs root and the htb queueing discipline ({probe.stderr.strip()})" if probe.returncode else None


class LimitedNetwork:
    """Enters a private network until `cleanup` ends."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        cleanup.enter_context(private())
        _run(ENABLE_LIMITS)

    def limit(self, port: int, bytes_per_second: int) -> None:
        """Limits the total rate at which the server on `port` sends, over all of its connections."""
        name, sizes = f"1:{port:x}", f"burst {BURST_BYTES} cburst {BURST_BYTES} quantum {LOOPBACK_MTU}"
        _run(f"tc class add dev lo parent 1: classid {name} htb rate {8 * bytes_per_second}bit {sizes}")
        _run(f"tc filter add dev lo parent 1: protocol ip u32 match ip sport {port} 0xffff flowid {name}")


def _run(command: str) -> None:
    subprocess.run(command.split(), check=True)
