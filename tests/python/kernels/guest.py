"""The first process of User-Mode Linux: prepares the machine, runs one command, and powers off.

Its argument is a directory of the host with the file `job.json`. It adds the files `output` and `status`.
"""

import ctypes
import fcntl
import json
import os
import resource
import socket
import struct
import subprocess
import sys
from pathlib import Path

FINIT_MODULE = 313
POWER_OFF = 0x4321FEDC
SIOCSIFFLAGS = 0x8914
IFF_UP = 1
OPEN_FILES_MAX = 1 << 16
# The host's /tmp stays visible, because it may hold the checkout or the build.
MOUNTS = """
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mkdir /dev/shm /dev/pts
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /run
mkdir /run/tmp
mount -t tmpfs -o size=75% tmpfs /run/tmp
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
"""
LIBC = ctypes.CDLL(None, use_errno=True)


def prepare(fuse_module: str) -> None:
    subprocess.run(["/bin/sh", "-ec", MOUNTS], check=True)
    with open(fuse_module, "rb") as module:
        if LIBC.syscall(FINIT_MODULE, module.fileno(), b"", 0) < 0:
            raise OSError(ctypes.get_errno(), f"cannot load {fuse_module}")
    os.chmod("/dev/fuse", 0o666)
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sh22x", b"lo", IFF_UP))
    socket.sethostname("localhost")
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES_MAX, OPEN_FILES_MAX))


def main(directory: Path) -> None:
    job = json.loads((directory / "job.json").read_text())
    prepare(job["fuse_module"])
    with open(directory / "output", "wb") as output:
        command = subprocess.Popen(
            job["command"],
            cwd=job["directory"],
            env=job["environment"] | {"TMPDIR": "/run/tmp"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    # This also reaps the orphans.
    pid, status = os.wait()
    while pid != command.pid:
        pid, status = os.wait()
    (directory / "status").write_text(str(os.waitstatus_to_exitcode(status)))
    LIBC.reboot(POWER_OFF)


if __name__ == "__main__":
    assert os.getpid() == 1, "this program is only for the guest"
    main(Path(sys.argv[1]))
