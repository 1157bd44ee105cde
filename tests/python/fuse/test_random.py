"""Applies the same seeded operations to a mount and a local directory, and compares every outcome."""

import contextlib
import errno
import os
import random
import stat

import pytest

from conftest import rounds

NAMES = ["a", "b", "c", "d", "e", "d/a", "d/b", "e/a", "d/e"]
FLAGS = [os.O_CREAT | flag for flag in (0, os.O_TRUNC, os.O_APPEND, os.O_EXCL)] + [0]
STEPS = 400


def describe(status):
    return status.st_mode, None if stat.S_ISDIR(status.st_mode) else (status.st_size, status.st_nlink)


def snapshot(path):
    if path.is_symlink():
        return os.readlink(path)
    inside = {child.name: snapshot(child) for child in path.iterdir()} if path.is_dir() else path.read_bytes()
    return describe(path.stat()), inside


def step(rng, root, files):
    path, other = (root / rng.choice(NAMES) for _ in range(2))
    offset, size = (rng.randrange(rng.choice([1, 100, 10_000, 300_000])) for _ in range(2))
    operations = {
        "open": lambda: files.append(os.open(path, os.O_RDWR | rng.choice(FLAGS), 0o644)),
        "create": lambda: path.write_bytes(rng.randbytes(size)),
        "snapshot": lambda: snapshot(path),
        "truncate": lambda: os.truncate(path, size),
        "rename": lambda: os.rename(path, other),
        "unlink": path.unlink,
        "mkdir": path.mkdir,
        "rmdir": path.rmdir,
        "symlink": lambda: path.symlink_to(other.name),
        "chmod": lambda: path.chmod(0o700 | rng.randrange(0o100)),
    }
    if files:
        file = rng.choice(files)
        operations |= {
            "write": lambda: os.write(file, rng.randbytes(size)),
            "pwrite": lambda: os.pwrite(file, rng.randbytes(size), offset),
            "pread": lambda: os.pread(file, size, offset),
            "ftruncate": lambda: os.ftruncate(file, size),
            "fstat": lambda: describe(os.fstat(file)),
            "fsync": lambda: os.fsync(file),
        }
    if len(files) > 2:
        operations["close"] = lambda: os.close(files.pop(0))
    name = rng.choice(list(operations))
    try:
        outcome = operations[name]()
    except OSError as error:
        outcome = errno.errorcode[error.errno]
    return name, str(path.relative_to(root)), str(other.relative_to(root)), outcome


def outcomes(seed, root):
    rng, files = random.Random(seed), []
    (root / "d").mkdir(parents=True)
    try:
        yield from (step(rng, root, files) for _ in range(STEPS))
    finally:
        for file in files:
            os.close(file)


@pytest.mark.parametrize("seed", range(rounds(2)))
def test_a_mount_behaves_like_a_local_directory(seed, cluster, bucket, start_mount, tmp_path):
    mount, local = start_mount(cluster, options="direct_io" if seed % 2 else ""), tmp_path / "tree"
    with contextlib.closing(outcomes(seed, mount / "tree")) as actual:
        for number, (found, expected) in enumerate(zip(actual, outcomes(seed, local), strict=True)):
            assert found == expected, f"step {number}"
    assert snapshot(start_mount(cluster) / "tree") == snapshot(local)
    files = (path for path in local.rglob("*") if stat.S_ISREG(path.lstat().st_mode))
    assert bucket.contents() == {str(path.relative_to(tmp_path)): path.read_bytes() for path in files}
