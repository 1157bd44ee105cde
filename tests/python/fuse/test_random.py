"""Applies the same seeded operations to mounts and a local directory, and compares every outcome."""

import contextlib
import errno
import os
import random
import stat

import pytest

from conftest import rounds
from fuse.conftest import NO_TIMEOUTS

NAMES = ["a", "b", "c", "d", "e", "d/a", "d/b", "e/a", "d/e"]
FLAGS = [os.O_CREAT | flag for flag in (0, os.O_TRUNC, os.O_APPEND, os.O_EXCL)] + [0]
STEPS = 400
# The average number of steps in one mount's turn, and between kills of a daemon.
TURN_STEPS, KILL_STEPS = 25, 20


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


def outcomes(seed, roots, disturb=lambda number: None):
    """Yields the outcome of each step, after calling `disturb` with its number.

    The roots take turns. A turn ends by closing its files, so close-to-open consistency determines every outcome.
    """
    rng, files, turn = random.Random(seed), [], 0
    (roots[0] / "d").mkdir(parents=True)
    try:
        for number in range(STEPS):
            if len(roots) > 1 and rng.randrange(TURN_STEPS) == 0:
                turn += 1
                while files:
                    os.close(files.pop())
            disturb(number)
            yield step(rng, roots[turn % len(roots)], files)
    finally:
        for file in files:
            os.close(file)


def compare(actual, expected):
    with contextlib.closing(actual), contextlib.closing(expected):
        for number, (found, wanted) in enumerate(zip(actual, expected, strict=True)):
            assert found == wanted, f"step {number}"


def regular_files(root):
    paths = (path for path in (root / "tree").rglob("*") if stat.S_ISREG(path.lstat().st_mode))
    return {str(path.relative_to(root)): path.read_bytes() for path in paths}


@pytest.mark.parametrize("seed", range(rounds(2)))
def test_a_mount_behaves_like_a_local_directory(seed, cluster, bucket, start_mount, tmp_path):
    mount, local = start_mount(cluster, options="direct_io" if seed % 2 else ""), tmp_path / "tree"
    compare(outcomes(seed, [mount / "tree"]), outcomes(seed, [local]))
    assert snapshot(start_mount(cluster) / "tree") == snapshot(local)
    assert bucket.contents() == regular_files(tmp_path)


@pytest.mark.parametrize("seed", range(rounds(2)))
def test_two_mounts_behave_like_a_local_directory_despite_kills_and_a_failover(seed, group, mount_group, tmp_path):
    mounts, local = [mount_group(NO_TIMEOUTS), mount_group(f"{NO_TIMEOUTS},direct_io")], tmp_path / "tree"
    faults = random.Random(f"faults {seed}")
    failover = faults.randrange(STEPS // 4, STEPS * 3 // 4)

    def disturb(number):
        if number == failover:
            group.kill(group.leader())
        if faults.randrange(KILL_STEPS) == 0:
            faults.choice(mounts).replace_daemon()

    compare(outcomes(seed, [mount / "tree" for mount in mounts], disturb), outcomes(seed, [local, local]))
    assert [snapshot(mount / "tree") for mount in [*mounts, mount_group()]] == [snapshot(local)] * 3
    assert regular_files(group.directory / "ufs") == regular_files(tmp_path)
