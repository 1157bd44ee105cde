"""Namespaces over one NameNode. Hadoop's own client checks the results."""

import random

import pytest
from goosefs import WriteType

from conftest import eventually, free_ports
from freshness.support import INTERVAL, is_cached, known, start_sync
from hdfs.conftest import BLOCK_BYTES, attributes
from jobs.conftest import counts, run_job
from stores import conformance

pytestmark = pytest.mark.full

LARGE = random.Random(1).randbytes(3 * BLOCK_BYTES + 17)


def cat(cluster, path):
    return cluster.cli("fs", "cat", path, text=False)


def test_hdfs_conforms(dfs, base):
    dfs.write(f"{base}/keep", b"x")
    found = conformance.capabilities(dfs.uri + base, *attributes({"dfs.blocksize": "8M"}))
    assert found == {"directories", "rename", "modes", "exclusiveCreate"}
    assert dfs.names(base) == ["keep"]


def test_the_official_client_reads_writes_renames_and_deletes(cluster, fs, dfs, base):
    dfs.write(f"{base}/in/day=1/données", LARGE)
    assert fs.read_file("/data/in/day=1/données") == LARGE
    fs.mkdir("/data/out")
    fs.write_file("/data/out/part", LARGE[::-1])
    fs.rename("/data/out", "/data/in/day=2")
    assert dfs.names(f"{base}/in") == ["day=1/", "day=2/"]
    assert dfs.read(f"{base}/in/day=2/part") == fs.read_file("/data/in/day=2/part") == LARGE[::-1]
    cluster.cli("fs", "rm", "-R", "/data/in")
    assert dfs.names(base) == []


def test_owners_and_modes_pass_in_both_directions(cluster, dfs, base):
    dfs.write(f"{base}/theirs", b"x")
    dfs.set_attributes(f"{base}/theirs", "ann", "sales", 0o640)
    status = cluster.cli("fs", "stat", "/data/theirs")
    assert "owner: ann\ngroup: sales\n" in status and "mode: 640\n" in status
    cluster.cli("fs", "chown", "bob:staff", "/data/theirs")
    cluster.cli("fs", "chmod", "600", "/data/theirs")
    assert dfs.attributes(f"{base}/theirs") == ("bob", "staff", 0o600)
    cluster.cli("fs", "chmod", "777", "/data")
    cluster.cli("fs", "copyFromLocal", __file__, "/data/ours", user="ann")
    assert dfs.attributes(f"{base}/ours")[::2] == ("ann", 0o644)


def test_an_ordinary_hdfs_user_writes_only_where_hdfs_allows(start_cluster, dfs, base):
    dfs.set_attributes(base, "goosefs", "supergroup", 0o755)
    dfs.mkdir(f"{base}/locked")
    cluster = start_cluster(flags=attributes({"goosefs.underfs.hdfs.user": "goosefs"}))
    cluster.cli("fs", "copyFromLocal", __file__, "/data/new")
    assert dfs.attributes(f"{base}/new")[0] == "goosefs"
    assert "Permission denied: user=goosefs" in cluster.run("fs", "copyFromLocal", __file__, "/data/locked/new").stderr
    eventually(lambda: dfs.names(base) == ["locked/", "new"], what="the temporary file to be removed")


def test_an_unfinished_write_is_invisible(fs, dfs, base):
    writer = fs.create_file("/data/file", write_type=WriteType.CacheThrough)
    writer.write(LARGE * 4)
    [temporary] = eventually(lambda: dfs.names(base))
    assert temporary.startswith(".goosefs-tmp-")
    writer.close()
    assert dfs.names(base) == ["file"] and dfs.read(f"{base}/file") == LARGE * 4


@pytest.mark.parametrize("length", [0, BLOCK_BYTES])
def test_a_new_file_that_is_still_open_is_not_cached_as_final(cluster, dfs, base, length):
    dfs.append(f"{base}/log", LARGE[:length])
    dfs.append(f"{base}/log", LARGE[length : length + 10], flush=False)
    cluster.cli("fs", "ls", "/data")
    # The NameNode may not know yet that the first block is complete.
    early = cluster.run("fs", "cat", "/data/log", text=False)
    assert early.stdout == LARGE[:length] or b"open for writing" in early.stderr
    dfs.append(f"{base}/log", LARGE[length + 10 :])
    dfs.close_file(f"{base}/log")
    assert cat(cluster, "/data/log") == LARGE


@pytest.mark.parametrize("is_reopened", [False, True])
def test_a_file_that_is_being_appended_to_is_not_cached_as_final(cluster, dfs, base, is_reopened):
    (dfs.write if is_reopened else dfs.append)(f"{base}/log", b"first\n")
    dfs.append(f"{base}/log", b"second\n")
    refused = cluster.run("fs", "cat", "/data/log")
    assert refused.returncode == 1 and "open for writing" in refused.stderr
    assert not is_cached(cluster, "/data/log")
    dfs.close_file(f"{base}/log")
    # The first read finds that the file has grown, and may fail.
    first = cluster.run("fs", "cat", "/data/log")
    assert first.returncode == 1 or first.stdout == "first\nsecond\n"
    assert cat(cluster, "/data/log") == b"first\nsecond\n"


def test_a_load_job_caches_a_tree(cluster, dfs, base):
    files = {f"t/{part}/{number}": f"{part}{number}".encode() for part in ["a", "b/c"] for number in range(3)}
    files["t/large"] = LARGE
    for name, content in files.items():
        dfs.write(f"{base}/{name}", content)
    assert counts(run_job(cluster, "fs", "distributedLoad", "/data/t")) == (len(files), 0, 0)
    dfs.delete(f"{base}/t")
    assert {name: cat(cluster, f"/data/{name}") for name in files} == files


def test_active_sync_follows_hdfs(start_cluster, dfs, base):
    for name in ["a/old", "a/changed", "gone/x", "é"]:
        dfs.write(f"{base}/{name}", b"1")
    cluster = start_cluster({INTERVAL: "200ms"})
    start_sync(cluster, "/data")
    assert known(cluster) == {"a": None, "a/old": 1, "a/changed": 1, "gone": None, "gone/x": 1, "é": 1}
    assert cat(cluster, "/data/a/changed") == b"1"
    dfs.append(f"{base}/a/changed", b"23")
    dfs.close_file(f"{base}/a/changed")
    dfs.write(f"{base}/a-b/new", b"12")
    dfs.delete(f"{base}/gone")
    expected = {"a": None, "a/old": 1, "a/changed": 3, "a-b": None, "a-b/new": 2, "é": 1}
    eventually(lambda: known(cluster) == expected)
    assert cat(cluster, "/data/a/changed") == b"123"


def test_a_directory_of_several_pages_is_listed_and_deleted(cluster, dfs, base):
    names = [f"{prefix}{number}" for prefix in ["n", "é"] for number in range(600)]
    for name in names:
        dfs.mkdir(f"{base}/many/{name}")
    assert [line.rpartition("/")[2] for line in cluster.cli("fs", "ls", "/data/many").splitlines()] == sorted(names)
    cluster.cli("fs", "rm", "-R", "/data/many")
    assert dfs.names(base) == []


def test_errors_name_their_cause(cluster, dfs, base):
    def refusal(uri, *flags):
        return cluster.run("ns", "create", "other", uri, *flags).stderr

    assert "HDFS has no directory /missing/" in refusal(f"{dfs.uri}/missing")
    assert "Connection refused" in conformance.run(f"hdfs://127.0.0.1:{free_ports(1)[0]}/")[2]
    assert "no nameservice" in refusal(
        "hdfs://unknown/", f"--attribute=goosefs.underfs.hdfs.configuration={dfs.conf_directory}"
    )
    assert "colon" in cluster.run("fs", "copyFromLocal", __file__, "/data/12:30").stderr
    dfs.delete(base)
    assert "HDFS has no directory" in cluster.run("fs", "ls", "/data").stderr
