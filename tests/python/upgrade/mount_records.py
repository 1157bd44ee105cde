"""Saves the log that a mount's daemon leaves for its successor. `crates/fuse/src/recovery/tests.rs` reads it."""

import os
import tempfile
from pathlib import Path

from fuse.conftest import APPEND, NO_PERIODIC_COMMITS, REWRITE
from fuse.mount import Mount
from fuse.process import Process
from upgrade.servers import local


def write(binary: str, target: Path) -> None:
    options = f"{NO_PERIODIC_COMMITS},goosefs.user.file.writetype.default=MUST_CACHE"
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
            descriptors = Path(f"/proc/{mount.process.pid}/fd").iterdir()
            (log,) = (it for it in descriptors if "goosefs-fuse-records" in os.readlink(it))
            target.write_bytes(log.read_bytes())
