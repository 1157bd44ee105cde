"""s3fs's own tests, from its source distribution, pass with acceleration."""

import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

import extras
from package import scenarios
from stores.s3 import Bucket, Server

MODULES = ["test_s3fs.py", "test_mapping.py"]
# The tests that are left out, and the reasons.
EXCLUDED = {
    "test_invalidate_cache": "needs pytest-asyncio",
    "test_list_versions_many": "slow, and reads nothing",
    "test_raise_exception_when_file_has_changed": "an intended difference: the cache still has the opened version",
}
SECONDS_MAX = 1500
# A slower test prints its stacks. `test_seek_reads` is slow, because moto reads all of its 175 MB for each range.
TEST_SECONDS = 120


@pytest.fixture
def suite() -> Path:
    """The directory of the tests. Only the source distribution has them."""
    pins = extras.HERE / "requirements/s3fs-source.txt"

    def download(directory: Path) -> None:
        flags = ["--quiet", "--disable-pip-version-check", "--no-deps", "--no-binary=s3fs", f"--dest={directory}"]
        subprocess.run([sys.executable, "-m", "pip", "download", *flags, "-r", pins], check=True)
        (archive,) = directory.glob("*.tar.gz")
        with tarfile.open(archive) as source:
            source.extractall(directory)

    (tests,) = extras.once(pins, download).glob("*/s3fs/tests")
    return tests


@pytest.mark.full
def test_s3fs_passes_its_own_suite(suite, s3_python, start_local, tmp_path):
    cluster = start_local()
    # The suite empties its server before each test.
    with Server("moto", tmp_path) as server:
        for name in ["test", "test-secure", "test-versioned"]:
            cluster.mount(name, f"s3://{Bucket(server, name).name}/", server.endpoint)
        # This interpreter has pytest and moto, and the other has s3fs's dependencies.
        (dependencies,) = s3_python.parents[1].glob("lib/*/site-packages")
        variables = scenarios.job_variables(cluster.address, server.endpoint)
        variables |= {"PYTHONPATH": f"{suite.parents[1]}:{dependencies}", "TMPDIR": str(tmp_path)}
        selection = " and ".join(f"not {name}" for name in EXCLUDED)
        flags = ["--quiet", "--tb=short", "-p", "s3fs_suite", "-p", "no:cacheprovider", "-k", selection]
        flags += ["-o", f"faulthandler_timeout={TEST_SECONDS}"]
        command = [sys.executable, "-B", "-m", "pytest", *flags, *(suite / name for name in MODULES)]
        with scenarios.launch(command, variables) as process:
            output, _ = process.communicate(timeout=SECONDS_MAX)
    print(output)
    assert process.returncode == 0
    assert re.search(r"^cache_bytes=[1-9]", output, re.MULTILINE), "the cache served nothing"
