"""Compares the ACL calls of the Hadoop client with those of HDFS."""

import pytest

from hadoop import junit
from stores.hdfs import MiniDfs

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def dfs(tmp_path_factory):
    settings = {
        "dfs.namenode.acls.enabled": "true",
        "hadoop.user.group.static.mapping.overrides": "ann=red;bob=red,blue;cat=blue;dan=",
    }
    with MiniDfs(tmp_path_factory.mktemp("dfs"), settings=settings) as dfs:
        yield dfs


@pytest.mark.parametrize(("seed", "umask"), [(1, "022"), (2, "077")])
def test_random_acl_calls_agree_with_hdfs(start_local, dfs, seed, umask):
    cluster = start_local()
    cluster.cli("group", "add", "red", "ann", "bob")
    cluster.cli("group", "add", "blue", "bob", "cat")
    directory = f"/seed-{seed}"
    dfs.mkdir(directory)
    cluster.cli("fs", "mkdir", directory)
    uris = {"uri": f"gfs://{cluster.address}/", "hdfs": dfs.uri}
    junit.run(["HdfsComparisonTest"], {**uris, "directory": directory, "seed": seed, "umask": umask})
