"""Fixtures: `fs` is a client of the session's cluster, in which the test has the directory `root`, or `url`."""

import sys
import uuid

import pytest

import extras
from fuse import tools
from package.scenarios import job_variables
from package.staging import stage
from security.conftest import *  # noqa: F403

stage()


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


@pytest.fixture(scope="session")
def s3_python():
    return extras.environment("s3fs") / "python"


@pytest.fixture(scope="session")
def oldest_python():
    return tools.conda(extras.HERE / "requirements/oldest-python.txt") / "python"


@pytest.fixture(
    params=[None, *(pytest.param(name, marks=pytest.mark.full) for name in ["oldest_python", "data_python"])]
)
def any_python(request):
    """This interpreter, Python 3.10 and Python 3.13."""
    return request.getfixturevalue(request.param) if request.param else sys.executable


@pytest.fixture
def s3_variables(cluster, proxy):
    return job_variables(cluster.address, proxy.endpoint)
