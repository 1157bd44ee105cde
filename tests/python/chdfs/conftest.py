"""Fixtures: the directory `files` is the content of CHDFS, which `bucket` and `chdfs_fuse` both serve."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

import extras
from chdfs.accelerated import AcceleratedBucket
from conftest import START_SECONDS, eventually
from fuse.mount import why_unavailable
from spark.connectors import namespace_flags
from stores.conftest import *  # noqa: F403

BUCKET = "cosn://lake-1250000000"
OFS = "ofs://mount-point"


class ChdfsFuse:
    def __init__(self, source, path):
        self.source, self.path = source, path
        self.flags = [f"--attribute=goosefs.underfs.ofs.fuse.dir={path}"]
        path.mkdir()

    def mount(self):
        script = Path(__file__).with_name("passthrough.py")
        self.process = subprocess.Popen([sys.executable, script, self.source, self.path])
        eventually(lambda: self.process.poll() is not None or os.path.ismount(self.path), START_SECONDS, "the mount")
        assert self.process.poll() is None

    def crash(self):
        self.process.kill()
        self.process.wait()

    def close(self):
        self.crash()
        subprocess.run(["fusermount3", "-uzq", self.path], timeout=60)


@pytest.fixture
def files(tmp_path):
    (tmp_path / "chdfs").mkdir()
    return tmp_path / "chdfs"


@pytest.fixture
def bucket(files):
    with AcceleratedBucket(files) as server:
        server.flags = namespace_flags("cosn", server.server_port)
        yield server


@pytest.fixture
def chdfs_fuse(files, tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    extras.install("fusepy")
    with contextlib.closing(ChdfsFuse(files, tmp_path / "mnt")) as fuse:
        fuse.mount()
        yield fuse


def write_tree(root, contents):
    for name, content in contents.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)


def read_tree(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}
