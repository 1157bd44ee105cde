"""Fixtures: `fs` is a client of the session's cluster, in which the test has the directory `root`, or `url`."""

import contextlib
import subprocess
import sys
import uuid

import pytest

import extras
from fuse import tools
from package import scenarios
from package.jobs import Job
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
    return compiled(extras.environment("s3fs") / "python", "s3fs, aiobotocore.client")


@pytest.fixture(scope="session")
def frames_python():
    """An interpreter with pandas, pyarrow, s3fs, dask and zarr."""
    return compiled(extras.environment("frames") / "python", "s3fs, pandas, pyarrow.dataset, pyarrow.parquet")


def compiled(python, modules):
    """Writes the bytecode of these modules, which each test would otherwise compile again. Returns `python`."""
    marker = python.with_name("compiled")
    if not marker.exists():
        subprocess.run([python, "-I", "-c", f"import {modules}"], check=True)
        marker.touch()
    return python


@pytest.fixture(scope="session")
def oldest_python():
    return tools.conda(extras.HERE / "requirements/oldest-python.txt") / "python"


@pytest.fixture(scope="session")
def newest_python():
    return tools.conda(extras.HERE / "requirements/newest-python.txt") / "python"


@pytest.fixture(
    params=[None, *(pytest.param(name, marks=pytest.mark.full) for name in ["oldest_python", "newest_python"])]
)
def any_python(request):
    """This interpreter, and the oldest and the newest that the package supports."""
    return request.getfixturevalue(request.param) if request.param else sys.executable


@pytest.fixture
def s3_variables(cluster, proxy):
    # A job that is killed leaves its report in the temporary directory.
    return scenarios.job_variables(cluster.address, proxy.endpoint) | {"TMPDIR": str(stage())}


@pytest.fixture
def start_job(s3_python, s3_variables, bucket):
    """Starts `serve` in a module of `programs`, and returns its `Job`."""
    with contextlib.ExitStack() as stack:

        def start(python=s3_python, environment=(), program="job"):
            variables = s3_variables | dict(environment)
            process = stack.enter_context(scenarios.start(f"{program}.serve", python=python, environment=variables))
            return Job(process, bucket.name)

        yield start
