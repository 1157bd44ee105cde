"""Saves the log that a mount's daemon leaves for its successor. `crates/access/fuse/src/recovery/tests.rs` reads it."""

import os
import tempfile
from pathlib import Path

from fuse.conftest import APPEND, MIB, NO_PERIODIC_COMMITS, REWRITE, SMALL_STREAM_LIMIT, UPDATE
from fuse.mount import Mount
from fuse.process import Process
from upgrade.servers import local


def write(binary: str, target: Path) -> None:
    options = f"{NO_PERIODIC_COMMITS},{SMALL_STREAM_LIMIT},goosefs.user.file.writetype.default=MUST_CACHE"
    with (
        tempfile.TemporaryDirectory() as directory,
        local(binary, Path(directory), {}) as servers,
        Mount(servers, "/", options) as mount,
        Process(mount) as process,
    ):
        for name in ["appended", "locked", "rewritten", "unlinked"]:
            process.write_file(name, b"old")
        mount.wait_until_closed()
        process.lock(process.open("locked", os.O_RDONLY), "flock")
        # The log then starts with a compacted frame.
        mount.replace_daemon()
        process.create("appended", APPEND, b" and more")
        process.create("rewritten", REWRITE, b"newer")
        process.open("unlinked", os.O_RDONLY)
        process.unlink("unlinked")
        with os.scandir(mount.path) as listing:
            next(listing)
            target.write_bytes(read_log(mount))
        begin_other_edits(process)
        target.with_name("mount-edits.bin").write_bytes(read_log(mount))


def begin_other_edits(process: Process) -> None:
    for name in ["extended", "patched", "ranges", "shortened", "synced"]:
        process.write_file(name, b"old")
    process.ftruncate(process.open("extended", UPDATE), 9)
    process.create("patched", UPDATE, b"O")
    fd = process.open("ranges", UPDATE)
    process.lock(fd, "posix", "exclusive", 1, 1)
    process.pwrite(fd, b"L", 1)
    process.ftruncate(process.open("shortened", UPDATE), 2)
    process.fsync(process.create("synced", UPDATE, b"O"))
    process.create("created", UPDATE)
    process.create("streamed", UPDATE, bytes(8 * MIB))


def read_log(mount: Mount) -> bytes:
    descriptors = Path(f"/proc/{mount.process.pid}/fd").iterdir()
    (log,) = (it for it in descriptors if "goosefs-fuse-records" in os.readlink(it))
    return log.read_bytes()
