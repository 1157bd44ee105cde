"""A nameservice with two NameNodes."""

import contextlib
import re

import pytest
from goosefs import WriteType

from conftest import eventually, free_ports
from hdfs.conftest import attributes
from line import Line
from stores.hdfs import MiniDfs

pytestmark = pytest.mark.full


@pytest.fixture
def dfs(tmp_path):
    with MiniDfs(tmp_path / "dfs", namenodes=2) as dfs:
        yield dfs


def test_reads_and_writes_survive_a_failover(start_local, dfs, base):
    cluster = start_local(environment={"HADOOP_CONF_DIR": str(dfs.conf_directory)})
    cluster.cli("ns", "create", "data", dfs.uri + base)
    fs, data = cluster.client(), bytes(range(256)) * 40_000
    dfs.write(f"{base}/uncached", b"before")
    writer = fs.create_file("/data/open", write_type=WriteType.CacheThrough)
    writer.write(data)
    eventually(lambda: len(dfs.names(base)) == 2, what="the write to reach HDFS")

    dfs.stop_namenode(0)
    dfs.activate(1)
    writer.write(data)
    writer.close()
    assert fs.read_file("/data/uncached") == b"before"
    fs.rename("/data/open", "/data/closed")
    assert dfs.names(base) == ["closed", "uncached"] and dfs.read(f"{base}/closed") == data * 2


def test_a_hung_namenode_is_abandoned(start_local, dfs, base):
    first = "dfs.namenode.rpc-address.minidfs.nn0"
    port = re.search(rf"{first}</name><value>127.0.0.1:(\d+)", (dfs.conf_directory / "hdfs-site.xml").read_text())[1]
    with contextlib.closing(Line(*free_ports(1), int(port))) as line:
        cluster = start_local()
        properties = {"goosefs.underfs.hdfs.configuration": dfs.conf_directory, first: f"127.0.0.1:{line.port}"}
        cluster.cli("ns", "create", "data", dfs.uri + base, *attributes(properties))
        cluster.cli("fs", "mkdir", "/data/before")

        line.hold()
        dfs.stop_namenode(0)
        dfs.activate(1)
        dfs.mkdir(f"{base}/after")
        eventually(lambda: cluster.run("fs", "stat", "/data/after").returncode == 0, 600, "a lookup to succeed")
        assert "does not respond; reconnecting" in cluster.output()
