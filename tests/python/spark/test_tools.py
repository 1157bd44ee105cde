"""`hadoop fs` and DistCp, run through the classes that the `hadoop` script starts."""

import getpass
import subprocess

import pytest

from spark.checks import content
from spark.connectors import accelerated
from spark.gateway import HERE, QUICK_START
from stores.hdfs import MiniDfs
from stores.jvm import classpath, jar

pytestmark = pytest.mark.full

FILES = {"part-0": content(1), "day=1%3A2/part-1": content(2), "empty": b""}


@pytest.fixture
def hadoop(cluster, tmp_path):
    """Runs a tool with gfs:// as the default file system, and returns its output."""
    settings = accelerated(cluster.address) | {
        "fs.defaultFS": f"gfs://{cluster.address}",
        "hadoop.tmp.dir": tmp_path / "hadoop",
        "mapreduce.jobtracker.staging.root.dir": tmp_path / "staging",
        "mapreduce.client.completion.pollinterval": 100,
    }
    properties = (f"<property><name>{key}</name><value>{value}</value></property>" for key, value in settings.items())
    site = f"<configuration>{''.join(properties)}</configuration>"
    for name in ("core-site.xml", "mapred-site.xml"):
        (tmp_path / name).write_text(site)
    java = ["java", *QUICK_START, "-cp", f"{HERE}:{tmp_path}:{jar()}:{classpath('hadoop', 'distcp')}"]

    def run(tool, *arguments, status=0):
        command = [*java, f"org.apache.hadoop.{tool}", *arguments]
        done = subprocess.run(command, env=cluster.environment, cwd=tmp_path, capture_output=True, timeout=180)
        assert done.returncode == status, done.stderr.decode()
        return done.stderr if status else done.stdout

    return run


def test_hadoop_fs_on_gfs(hadoop, bucket, tmp_path):
    def shell(line, **options):
        return hadoop("fs.FsShell", *line.split(), **options)

    (tmp_path / "file").write_bytes(b"new content")
    bucket.put("in/file", b"old")
    shell("-put -f file /data/in")
    shell("-mkdir -p /data/out/day")
    shell("-mv /data/in/file /data/out/day")
    assert bucket.contents() == {"out/day/file": b"new content"}
    assert shell("-cat gfs:///data/out/*/file") == b"new content"
    assert shell("-ls -R -C /data/out").split() == [b"/data/out/day", b"/data/out/day/file"]
    assert shell("-count /data/out").split() == [b"2", b"1", b"11", b"/data/out"]
    assert b"No such file or directory" in shell("-cat /data/in/file", status=1)
    shell("-D fs.trash.interval=1440 -rm -r /data/out")
    assert bucket.contents() == {f".Trash/{getpass.getuser()}/Current/data/out/day/file": b"new content"}
    shell("-D fs.trash.interval=1440 -expunge -immediate")
    assert bucket.contents() == {}


def test_distcp_on_gfs(hadoop, bucket):
    def below(directory, files):
        return {f"{directory}/{name}": data for name, data in files.items()}

    bucket.put_many(below("source", FILES))
    hadoop("tools.DistCp", "/data/source", "/data/copy")
    assert bucket.contents("copy") == below("copy", FILES)

    changed = {"part-0": content(3, 500), "added": content(4)}
    bucket.put_many(below("changed", changed))
    hadoop("tools.DistCp", "-update", "-delete", "/data/changed", "/data/copy")
    assert bucket.contents("copy") == below("copy", changed)


def test_distcp_to_and_from_hdfs_at_its_defaults(hadoop, bucket, tmp_path):
    with MiniDfs(tmp_path / "dfs") as dfs:
        dfs.write("/source/file", content(1))
        hadoop("tools.DistCp", f"{dfs.uri}/source", "/data/copy")
        assert bucket.contents("copy") == {"copy/file": content(1)}
        hadoop("tools.DistCp", "/data/copy", f"{dfs.uri}/back")
        assert dfs.read("/back/file") == content(1)

        # A task on YARN opens its file system with the job's configuration, unlike a local one.
        as_task = "-Dfs.gfs.impl.disable.cache=true"
        hadoop("tools.DistCp", as_task, "-pbcpt", "-atomic", f"{dfs.uri}/source", "/data/atomic")
        hadoop("tools.DistCp", as_task, "-pbcpt", "/data/atomic", f"{dfs.uri}/preserved")
        assert dfs.read("/preserved/file") == content(1)

        # The outdated copy is the newest file, so only its checksum reveals the difference.
        dfs.write("/outdated/file", content(2))
        composite = "-Ddfs.checksum.combine.mode=COMPOSITE_CRC"
        hadoop("tools.DistCp", composite, "-update", "/data/copy", f"{dfs.uri}/outdated")
        assert dfs.read("/outdated/file") == content(1)
