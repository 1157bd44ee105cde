"""Applies the same seeded operations to mounts and a local directory, and compares every outcome."""

import contextlib
import errno
import fcntl
import mmap
import os
import random
import stat
import zlib

import pytest

from conftest import rounds
from fuse.conftest import NO_TIMEOUTS

NAMES = ["a", "b", "c", "d", "e", "d/a", "d/b", "e/a", "d/e"]
# With only two names, most calls meet the pages, descriptors and mappings of earlier ones.
FEW_NAMES = ["a", "b"]
FLAGS = [os.O_CREAT | flag for flag in (0, os.O_TRUNC, os.O_APPEND, os.O_EXCL)] + [0]
STEPS = 400
ACCESS_MODES = [os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR]
DESCRIPTORS_MAX, MAPPINGS_MAX = 6, 3
# The average number of steps in one mount's turn, and between kills of a daemon.
TURN_STEPS, KILL_STEPS = 25, 20


def seeds(quick, total):
    return [pytest.param(seed, marks=[pytest.mark.full] * (seed >= quick)) for seed in range(rounds(total))]


def describe(status):
    return status.st_mode, None if stat.S_ISDIR(status.st_mode) else (status.st_size, status.st_nlink)


def digest(data):
    return len(data), zlib.crc32(data)


def snapshot(path):
    if path.is_symlink():
        return os.readlink(path)
    inside = {child.name: snapshot(child) for child in path.iterdir()} if path.is_dir() else digest(path.read_bytes())
    return describe(path.stat()), inside


class Program:
    """Makes random calls, and keeps some descriptors and shared mappings open between them."""

    def __init__(self, seed, names, may_map):
        self.rng = random.Random(seed)
        self.names = names
        self.may_map = may_map
        self.files = []
        self.mappings = []

    def step(self, root):
        """Makes one call, and returns its description and outcome."""
        rng = self.rng
        path, other = (root / rng.choice(self.names) for _ in range(2))
        offset, size = (rng.randrange(rng.choice([1, 100, 10_000, 300_000])) for _ in range(2))
        if rng.randrange(8) == 0:
            size -= size % mmap.PAGESIZE
        data = rng.randbytes(size)
        calls = self.calls_on_file(path, data)
        if self.names is NAMES:
            calls |= self.calls_on_names(path, other)
        if self.files:
            calls |= self.calls_on_descriptor(rng.choice(self.files), offset, data)
        if self.mappings:
            calls |= self.calls_on_mapping(rng.choice(self.mappings), offset, data)
        name = rng.choice(list(calls))
        try:
            outcome = calls[name]()
        except OSError as error:
            outcome = errno.errorcode[error.errno]
        while len(self.files) > DESCRIPTORS_MAX:
            os.close(self.files.pop(rng.randrange(len(self.files))))
        return name, str(path.relative_to(root)), str(other.relative_to(root)), offset, size, outcome

    def calls_on_file(self, path, data):
        def append():
            with open(path, "ab", buffering=0) as file:
                return file.write(data)

        flags = self.rng.choice(ACCESS_MODES)
        flags |= 0 if flags == os.O_RDONLY else self.rng.choice(FLAGS)
        return {
            "open": lambda: self.files.append(os.open(path, flags, 0o644)),
            "open to read": lambda: self.files.append(os.open(path, os.O_RDONLY)),
            "create": lambda: path.write_bytes(data),
            "append": append,
            "snapshot": lambda: snapshot(path),
            "truncate": lambda: os.truncate(path, len(data)),
        }

    def calls_on_names(self, path, other):
        return {
            "rename": lambda: os.rename(path, other),
            "unlink": path.unlink,
            "mkdir": path.mkdir,
            "rmdir": path.rmdir,
            "symlink": lambda: path.symlink_to(other.name),
            "chmod": lambda: path.chmod(0o700 | self.rng.randrange(0o100)),
        }

    def calls_on_descriptor(self, file, offset, data):
        flags = fcntl.fcntl(file, fcntl.F_GETFL)
        calls = {
            "write": lambda: os.write(file, data),
            "pwrite": lambda: os.pwrite(file, data, offset),
            "read": lambda: digest(os.read(file, len(data))),
            "pread": lambda: digest(os.pread(file, len(data), offset)),
            "read all": lambda: digest(os.pread(file, 1 << 23, 0)),
            "ftruncate": lambda: os.ftruncate(file, len(data)),
            "fstat": lambda: describe(os.fstat(file)),
            "fsync": lambda: os.fsync(file),
            "toggle O_APPEND": lambda: fcntl.fcntl(file, fcntl.F_SETFL, flags ^ os.O_APPEND),
        }
        if self.may_map and len(self.mappings) < MAPPINGS_MAX:
            calls["mmap"] = lambda: self.map(file, flags & os.O_ACCMODE)
        return calls

    def map(self, file, access_mode):
        status = os.fstat(file)
        if stat.S_ISREG(status.st_mode) and status.st_size > 0:
            access = mmap.ACCESS_READ if access_mode == os.O_RDONLY else mmap.ACCESS_WRITE
            self.mappings.append(mmap.mmap(file, 0, access=access))

    def calls_on_mapping(self, mapping, offset, data):
        # An access beyond the end of the file would raise SIGBUS. Offsets count back from the end, where appends go.
        def end():
            return min(len(mapping), mapping.size())

        def store():
            stop = end() - offset % (end() + 1)
            start = max(0, stop - len(data))
            # A mapping may be read-only.
            with contextlib.suppress(TypeError):
                mapping[start:stop] = data[: stop - start]

        def unmap():
            self.mappings.remove(mapping)
            mapping.close()

        return {"load": lambda: digest(mapping[: end()]), "store": store, "msync": mapping.flush, "munmap": unmap}

    def close(self):
        while self.mappings:
            with self.mappings.pop() as mapping:
                mapping.flush()
        while self.files:
            os.close(self.files.pop())


def outcomes(seed, roots, disturb=lambda number: None, names=NAMES, may_map=True):
    """Yields the outcome of each step, after calling `disturb` with its number.

    The roots take turns. A turn ends by closing its files, so close-to-open consistency determines every outcome.
    """
    turn = 0
    (roots[0] / "d").mkdir(parents=True)
    with contextlib.closing(Program(seed, names, may_map)) as program:
        for number in range(STEPS):
            if len(roots) > 1 and program.rng.randrange(TURN_STEPS) == 0:
                turn += 1
                program.close()
            disturb(number)
            yield program.step(roots[turn % len(roots)])


def compare(actual, expected):
    with contextlib.closing(actual), contextlib.closing(expected):
        for number, (found, wanted) in enumerate(zip(actual, expected, strict=True)):
            print(number, *found)
            assert found == wanted, f"step {number}"


def regular_files(root):
    paths = (path for path in (root / "tree").rglob("*") if stat.S_ISREG(path.lstat().st_mode))
    return {str(path.relative_to(root)): path.read_bytes() for path in paths}


@pytest.mark.parametrize("seed", range(rounds(2)))
def test_a_mount_behaves_like_a_local_directory(seed, cluster, bucket, start_mount, tmp_path):
    mount, local = start_mount(cluster, options="direct_io" if seed % 2 else ""), tmp_path / "tree"
    # A fault in a mapping would hold the interpreter's lock, which `proxy` needs.
    compare(*(outcomes(seed, [root], may_map=False) for root in [mount / "tree", local]))
    assert snapshot(start_mount(cluster) / "tree") == snapshot(local)
    assert bucket.contents() == regular_files(tmp_path)


@pytest.mark.parametrize("names", [FEW_NAMES, NAMES], ids=["files", "tree"])
@pytest.mark.parametrize("seed", seeds(1, 6))
def test_open_readers_mappings_and_appends_behave_as_in_a_local_directory(seed, names, start_scratch, tmp_path):
    mounts, local = [start_scratch(NO_TIMEOUTS) for _ in range(2)] if seed % 2 else [start_scratch()], tmp_path / "tree"
    actual = outcomes(seed, [mount / "tree" for mount in mounts], names=names)
    compare(actual, outcomes(seed, [local] * len(mounts), names=names))
    assert snapshot(start_scratch() / "tree") == snapshot(local)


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

    actual = outcomes(seed, [mount / "tree" for mount in mounts], disturb, may_map=False)
    compare(actual, outcomes(seed, [local, local], may_map=False))
    assert [snapshot(mount / "tree") for mount in [*mounts, mount_group()]] == [snapshot(local)] * 3
    assert regular_files(group.directory / "ufs") == regular_files(tmp_path)
