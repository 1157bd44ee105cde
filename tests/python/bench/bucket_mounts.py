"""Programs that mount the run's bucket. Each has an empty disk cache, and otherwise its default settings."""

import contextlib
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from bench import daemon, rclone
from bench.harness import Run
from fuse.account import Account
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

# Mounts the run's bucket, and returns the mount point.
System = Callable[[Run], Path]

MOUNTPOINT = "mount-s3"
GEESEFS = "geesefs"
KEYS = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}


def mount_goosefs(run: Run, *flags: str, binary: str | None = None) -> Path:
    account = run.cleanup.enter_context(contextlib.closing(Account(run.directory / "home", run.remote.endpoint)))
    if binary:
        link = account.home / "bin/goosefs"
        link.unlink()
        link.symlink_to(os.path.abspath(binary))
    return account.mount(f"s3://{run.bucket.name}", *flags).path


def mount_s3fs(run: Run) -> Path:
    if not (program := shutil.which("s3fs")):
        raise daemon.StartError("s3fs is not installed; run `./x prepare s3fs`")
    keys = run.directory / "keys"
    keys.touch(0o600)
    keys.write_text(f"{ACCESS_KEY}:{SECRET_KEY}\n")
    options = f"url={run.remote.endpoint},endpoint={REGION},passwd_file={keys},use_path_request_style"
    path = run.directory / "mnt"
    command = [program, run.bucket.name, str(path), "-f", "-o", f"{options},use_cache={_cache(run)}"]
    daemon.mount(run, command, path, {"HOME": str(run.directory)})
    return path


def mount_rclone(run: Run) -> Path:
    path = run.directory / "mnt"
    rclone.mount(run, path)
    return path


def mount_mountpoint(run: Run) -> Path:
    # Without a region and a throughput, Mountpoint would ask the instance metadata service for them.
    flags = ["--region", REGION, "--maximum-throughput-gbps", "100" if run.network == "wide" else "10"]
    flags += ["--endpoint-url", run.remote.endpoint, "--force-path-style", "--allow-delete", "--allow-overwrite"]
    return _mount_with_cache(run, MOUNTPOINT, "--foreground", *flags)


def mount_geesefs(run: Run) -> Path:
    flags = ["--region", REGION, "--endpoint", run.remote.endpoint, "--list-type", "2"]
    return _mount_with_cache(run, GEESEFS, "-f", *flags)


def _mount_with_cache(run: Run, *words: str) -> Path:
    path = run.directory / "mnt"
    command = [*words, "--cache", str(_cache(run)), run.bucket.name, str(path)]
    daemon.mount(run, command, path, KEYS | {"HOME": str(run.directory)})
    return path


def _cache(run: Run) -> Path:
    path = run.directory / "cache"
    path.mkdir()
    return path
