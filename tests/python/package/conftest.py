"""Fixtures: `fs` is a client of the session's cluster, in which the test has the directory `root`, or `url`."""

import sys
import uuid

import pytest

import extras
from fuse import tools
from package.staging import stage
from security.conftest import *  # noqa: F403

if sys.version_info >= (3, 11):
    stage()


def pytest_pycollect_makemodule(module_path, parent):
    return None if sys.version_info >= (3, 11) else Unsupported.from_parent(parent, path=module_path)


class Unsupported(pytest.Module):
    def collect(self):
        pytest.skip("goosefs-io needs Python 3.11")


@pytest.fixture
def fs(local):
    from goosefs_io import GooseFileSystem

    return GooseFileSystem(local.address, {"goosefs.user.block.size.bytes.default": "4MB"})


@pytest.fixture
def root(fs):
    path = f"/{uuid.uuid4().hex}"
    fs.mkdir(path)
    return path


@pytest.fixture
def url(fs, root):
    return fs.unstrip_protocol(root)


@pytest.fixture(scope="session")
def data_python():
    """An interpreter with PyTorch and the data frame libraries."""
    return tools.training(extras.HERE / "requirements/data-frames.txt")
