"""A listing never makes a mount fetch a file from the store that some worker has cached."""

import contextlib
import os

import pytest

from bench.split_cluster import SplitCluster
from conftest import eventually
from fuse.conftest import LONG_TIMEOUTS, content
from fuse.mount import Mount

FILES, LENGTH = 24, 1000


@pytest.fixture(scope="module")
def grown(tmp_path_factory):
    """Worker 0 has cached all files, although about half of them now belong to worker 1."""
    directory = tmp_path_factory.mktemp("grown")
    with contextlib.closing(SplitCluster(directory, {})) as cluster:
        cluster.start()
        for name, flags in {"writable": [], "readonly": ["--readonly"]}.items():
            (directory / name).mkdir()
            for number in range(FILES):
                (directory / name / str(number)).write_bytes(content(LENGTH, number))
            cluster.cli("ns", "create", name, directory / name, *flags)
            cluster.cli("fs", "distributedLoad", f"/{name}")
        eventually(lambda: cluster.cli("fs", "ls", "-R", "/").count("100%") == 2 * FILES)
        cluster.add_workers(1)
        yield cluster


@pytest.mark.parametrize(("root", "options"), [("/writable", ""), ("/writable", "nocto,"), ("/readonly", "")])
def test_files_opened_between_listings_are_read_from_their_holder(grown, root, options):
    with Mount(grown, root, options + LONG_TIMEOUTS) as mount, contextlib.ExitStack() as stack:
        files = {name: stack.enter_context(open(mount / name, "rb")) for name in os.listdir(mount.path)}
        assert len(os.listdir(mount.path)) == FILES
        assert all(file.read() == content(LENGTH, int(name)) for name, file in files.items())
    assert grown.workers[1].metric("goosefs_worker_read_bytes_total") == 0
