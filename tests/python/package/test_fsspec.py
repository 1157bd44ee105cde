"""fsspec's own test suite."""

import uuid

import pytest
from fsspec.tests import abstract
from goosefs_io import GooseFileSystem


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
    def fs_path(self, request, fs, local):
        path = f"{local.address if request.param == 'with_host' else ''}/{uuid.uuid4().hex}"
        fs.mkdir(path)
        return path
