"""fsspec's own test suite."""

import uuid

import pytest
from fsspec.tests import abstract
from goosefs_io import GooseFileSystem


@pytest.fixture(scope="module")
def glob_sources():
    """The tree that all glob cases read, for each `host`."""
    return {}


class TestSuite(
    abstract.AbstractFixtures,
    abstract.AbstractCopyTests,
    abstract.AbstractGetTests,
    abstract.AbstractOpenTests,
    abstract.AbstractPipeTests,
    abstract.AbstractPutTests,
):
    @pytest.fixture
    def fs(self, local):
        return GooseFileSystem(local.address)

    @pytest.fixture(params=["plain", pytest.param("with_host", marks=pytest.mark.full)])
    def host(self, request, local):
        return local.address if request.param == "with_host" else ""

    @pytest.fixture
    def fs_path(self, fs, host):
        path = f"{host}/{uuid.uuid4().hex}"
        fs.mkdir(path)
        return path

    @pytest.fixture
    def fs_glob_edge_cases_files(self, glob_sources, host, fs, fs_join, fs_path):
        if host not in glob_sources:
            glob_sources[host] = self._glob_edge_cases_files(fs, fs_join, fs_path)
        return glob_sources[host]
