"""Programs written against the additions of release 0.6.0. They are frozen: if one fails, fix the package."""

import contextlib
import subprocess
import sys

import pyarrow.fs
import pytest
from goosefs_io.arrow import accelerated

from fuse.account import Account
from fuse.mount import why_unavailable
from package import scenarios

pytestmark = pytest.mark.shared_cluster


@pytest.fixture
def path(bucket):
    bucket.put("a", b"data")
    return f"{bucket.name}/a"


def test_arrow_with_the_configured_cluster(s3_variables, bucket, path):
    assert scenarios.run("release_0_6.read_with_arrow", path, environment=s3_variables) == "done"
    assert bucket.get("a.copy") == b"copy"


def test_arrow_with_the_cluster_given_to_accelerate(s3_variables, path):
    masters = s3_variables.pop("GOOSEFS_MASTER_ADDR")
    assert scenarios.run("release_0_6.accelerate", masters, path, environment=s3_variables) == "done"


@pytest.mark.full
def test_arrow_with_the_users_own_mount(bucket, proxy, path, tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as user:
        user.mount(f"s3://{bucket.name}")
        variables = user.environment | {"AWS_DEFAULT_REGION": "us-east-1"}
        assert scenarios.run("release_0_6.read_with_arrow", path, environment=variables) == "done"


def test_arrow_refuses_other_file_systems():
    with pytest.raises(TypeError):
        accelerated(pyarrow.fs.LocalFileSystem())


def test_the_launcher_says_that_the_cache_served_nothing(s3_variables):
    command = [sys.executable, "-B", "-m", "goosefs_io", "run", "-c", "pass"]
    with scenarios.launch(command, s3_variables, stderr=subprocess.STDOUT) as process:
        assert scenarios.finish(process).startswith("goosefs_io: the cache served nothing")
