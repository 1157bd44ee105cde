"""Transparent acceleration of both routes to CHDFS."""

import contextlib

import pytest

from chdfs.conftest import BUCKET, OFS, write_tree
from spark.checks import content, sources, wait_until_cached
from spark.connectors import ACCELERATION, PACKAGE, accelerated, connector_settings
from spark.gateway import Job, Jvm
from stores import jvm as build

pytestmark = pytest.mark.full


@pytest.fixture
def jvm(tmp_path, files):
    """Has Tencent's CosN connector, and the stand-in for the CHDFS connector from hadoop/src/test."""
    options = ["-XX:TieredStopAtLevel=1", f"-Dtest.store={files}"]
    own = f"{build.jar()}:{build.build('classes', 'test')}"
    with contextlib.closing(Jvm(tmp_path, ["cosn"], options, own_jar=own)) as jvm:
        yield jvm
        print(jvm.log()[-4000:])


def reads_are_cached_and_never_stale(jvm, cluster, files, uri, settings):
    timeouts = {f"{ACCELERATION}.timeout": "30s", f"{ACCELERATION}.read.timeout": "30s"}
    with contextlib.closing(Job(jvm, uri, settings | accelerated(cluster.address) | timeouts)) as job:
        for data in [content(1), content(2), content(3, 10)]:
            write_tree(files, {"warehouse/table/part": data})
            wait_until_cached(job, "warehouse/table/part", data)
        write_tree(files, {"outside": data})
        assert sources(job, "outside", data) == {}


def test_ofs_paths_map_to_an_ofs_namespace(start_local, jvm, chdfs_fuse, files):
    (files / "warehouse").mkdir()
    cluster = start_local()
    cluster.cli("ns", "create", "data", f"{OFS}/warehouse", *chdfs_fuse.flags)
    reads_are_cached_and_never_stale(jvm, cluster, files, OFS, {"fs.ofs.impl": f"{PACKAGE}.CHDFSHadoopFileSystem"})


@pytest.mark.parametrize(
    "connector", ["org.apache.hadoop.fs.CosNFileSystem", "com.qcloud.chdfs.fs.CHDFSHadoopFileSystemAdapter"]
)
def test_cosn_paths_map_to_an_accelerated_bucket(start_local, jvm, bucket, files, connector):
    cluster = start_local()
    cluster.cli("ns", "create", "data", f"{BUCKET}/warehouse", *bucket.flags)
    settings = connector_settings("cosn", bucket.server_port) | {"fs.cosn.posix_bucket.fs.impl": connector}
    reads_are_cached_and_never_stale(jvm, cluster, files, BUCKET, settings)
