"""Limits the bandwidth of servers on loopback with `tc`, in a private network namespace."""

import contextlib
import ctypes
import os
import shutil
import subprocess

CLONE_NEWNET = 0x40000000
LOOPBACK_MTU = 65536
# Lets a server make up for a late timer, so that the average rate reaches the limit.
BURST_BYTES = 4 * LOOPBACK_MTU


def why_unavailable() -> str | None:
    if not all(map(shutil.which, ["unshare", "ip", "tc"])):
        return "needs unshare, ip and tc"
    probe = subprocess.run("unshare --net tc qdisc add dev lo root htb".split(), capture_output=True, text=True)
    return f"needs root and the htb queueing discipline ({probe.stderr.strip()})" if probe.returncode else None


class PrivateNetwork:
    """Inside a `with` block, the calling thread and the processes that it starts have their own loopback interface."""

    def __enter__(self) -> "PrivateNetwork":
        with contextlib.ExitStack() as cleanup:
            original = cleanup.enter_context(open("/proc/thread-self/ns/net", "rb"))
            _call_libc("unshare", CLONE_NEWNET)
            cleanup.callback(_call_libc, "setns", original.fileno(), CLONE_NEWNET)
            _run("ip link set lo up")
            _run("tc qdisc add dev lo root handle 1: htb")
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def limit(self, port: int, bytes_per_second: int) -> None:
        """Limits the total rate at which the server on `port` sends, over all of its connections."""
        name, sizes = f"1:{port:x}", f"burst {BURST_BYTES} cburst {BURST_BYTES} quantum {LOOPBACK_MTU}"
        _run(f"tc class add dev lo parent 1: classid {name} htb rate {8 * bytes_per_second}bit {sizes}")
        _run(f"tc filter add dev lo parent 1: protocol ip u32 match ip sport {port} 0xffff flowid {name}")


def _run(command: str) -> None:
    subprocess.run(command.split(), check=True)


def _call_libc(function: str, *arguments: int) -> None:
    # The os module has `unshare` and `setns` only from Python 3.12.
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")
