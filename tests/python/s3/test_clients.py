"""Real S3 programs, configured with nothing but the endpoint and the key."""

import concurrent.futures
import os
import random
import shutil
import subprocess
import sys

import pyarrow
import pyarrow.dataset
import pyarrow.fs
import pytest

import extras
from prerequisites import prepare
from s3.gateway import MIB, listed
from stores import jvm
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

FILES = {"empty": b"", "a b/é+&.txt": b"text", "a b.txt": b"1", "d/e/large": random.Random(1).randbytes(12 * MIB)}
S3FS = """
import s3fs
fs = s3fs.S3FileSystem()
fs.put("source/", "data/first", recursive=True)
fs.copy("data/first", "data/tree", recursive=True)
fs.rm("data/first", recursive=True)
assert not fs.exists("data/first")
fs.get("data/tree/", "copy", recursive=True)
fs.copy("data/tree/d/e/large", "data/log")
with fs.open("data/log", "ab") as file:
    file.write(b"appended")
assert fs.cat("data/log") == fs.cat("data/tree/d/e/large") + b"appended"
fs.rm("data/log")
"""
DELTA = """
import sys, deltalake, pyarrow
for value in sys.argv[1:]:
    deltalake.write_deltalake("s3://data/table", pyarrow.table({"n": [int(value)]}), mode="append")
table = deltalake.DeltaTable("s3://data/table")
rows = deltalake.QueryBuilder().register("t", table).execute("select n from t order by n").read_all()
print(table.version(), pyarrow.table(rows)["n"].to_pylist())
"""
VACUUM = """
import deltalake
table = deltalake.DeltaTable("s3://data/table")
table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False, full=True)
"""


@pytest.fixture
def run(gateway, tmp_path):
    """Runs a program in a directory that has FILES under `source`, and returns its output."""
    for name, data in FILES.items():
        (tmp_path / "source" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "source" / name).write_bytes(data)
        os.utime(tmp_path / "source" / name, (1e9, 1e9))

    def run(*command, **variables):
        environment = clean_environment() | gateway.variables() | {"HOME": str(tmp_path)} | variables
        return subprocess.check_output(command, env=environment, cwd=tmp_path, text=True, timeout=300)

    return run


def check_round_trip(bucket, tmp_path):
    """Checks that FILES are under `tree/` in the store, and in the local directory `copy`."""
    assert bucket.contents() == {f"tree/{name}": data for name, data in FILES.items()}
    assert {name: (tmp_path / "copy" / name).read_bytes() for name in FILES} == FILES


def test_pyarrow(gateway, bucket):
    keys = {"access_key": gateway.key_id, "secret_key": gateway.secret}
    fs = pyarrow.fs.S3FileSystem(endpoint_override=gateway.url, region=REGION, **keys)
    table = pyarrow.table({"n": range(3000), "part": [f"p{n % 3}" for n in range(3000)]})
    options = {"filesystem": fs, "format": "parquet", "partitioning": ["part"]}
    for _overwrite in range(2):
        pyarrow.dataset.write_dataset(table, "data/t", existing_data_behavior="delete_matching", **options)
    assert pyarrow.dataset.dataset(f"{bucket.name}/t", **options).to_table().sort_by("n") == table
    with fs.open_output_stream("data/t/large") as stream:
        stream.write(FILES["d/e/large"])
    fs.move("data/t/large", "data/moved")
    fs.delete_dir("data/t")
    assert fs.get_file_info("data/t").type == pyarrow.fs.FileType.NotFound
    assert bucket.contents() == {"moved": FILES["d/e/large"]}


@pytest.mark.full
def test_aws_cli_sync(run, s3, bucket, tmp_path):
    aws = extras.environment("awscli") / "aws"
    run(aws, "s3", "sync", "source", "s3://data/tree")
    assert run(aws, "s3", "sync", "source", "s3://data/tree") == ""
    run(aws, "s3", "sync", "s3://data/tree", "copy")
    check_round_trip(bucket, tmp_path)
    run(aws, "s3", "rm", "--recursive", "s3://data/tree")
    assert listed(s3)[0] == bucket.keys() == []


@pytest.mark.full
def test_rclone(run, gateway, bucket, tmp_path):
    rclone = prepare("rclone")
    flags = ["--s3-provider=Other", "--s3-env-auth", f"--s3-endpoint={gateway.url}"]
    run(rclone, *flags, "sync", "source", ":s3:data/first")
    run(rclone, *flags, "move", ":s3:data/first", ":s3:data/tree")
    run(rclone, *flags, "check", "source", ":s3:data/tree")
    run(rclone, *flags, "sync", ":s3:data/tree", "copy")
    check_round_trip(bucket, tmp_path)
    assert (tmp_path / "copy/empty").stat().st_mtime == 1e9


@pytest.mark.full
def test_s3fs(run, bucket, tmp_path):
    run(extras.environment("s3fs") / "python", "-c", S3FS)
    check_round_trip(bucket, tmp_path)


@pytest.mark.full
@pytest.mark.skipif(not shutil.which("java"), reason="Java is not installed")
def test_hadoop_s3a(run, gateway, bucket, tmp_path):
    (tmp_path / "core-site.xml").write_text("<configuration/>")
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{tmp_path}:{jvm.classpath('hadoop', 's3a')}"]
    settings = {"endpoint": gateway.url, "access.key": gateway.key_id, "secret.key": gateway.secret}
    flags = [f"-Dhadoop.tmp.dir={tmp_path}", *(f"-Dfs.s3a.{key}={value}" for key, value in settings.items())]

    def shell(*arguments):
        run(*java, "org.apache.hadoop.fs.FsShell", *flags, *arguments, LC_ALL="C.UTF-8")

    shell("-put", "source", "s3a://data/first")
    shell("-mv", "s3a://data/first", "s3a://data/tree")
    shell("-get", "s3a://data/tree", "copy")
    check_round_trip(bucket, tmp_path)
    shell("-rm", "-r", "s3a://data/tree")
    assert bucket.keys() == []


@pytest.mark.full
def test_concurrent_delta_writers_lose_no_commit(run):
    extras.install("deltalake")

    def append(values):
        return run(sys.executable, "-c", DELTA, *map(str, values), AWS_ALLOW_HTTP="true")

    append([0])
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(append, [range(1, 6), range(6, 11), range(11, 16)]))
    assert append([]) == f"15 {list(range(16))}\n"


@pytest.mark.full
def test_a_delta_vacuum_keeps_what_another_writer_has_committed(run, bucket):
    extras.install("deltalake")
    keys = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
    direct = keys | {"AWS_ENDPOINT_URL": bucket.server.endpoint}

    def python(*arguments, **variables):
        return run(sys.executable, "-c", *arguments, AWS_ALLOW_HTTP="true", **variables)

    append_directly = DELTA.replace("s3://data/", f"s3://{bucket.name}/")
    python(append_directly, "0", **direct)
    assert python(DELTA) == "0 [0]\n"
    python(append_directly, "1", **direct)
    bucket.put("table/orphan.parquet", b"x")
    python(VACUUM)
    assert python(append_directly, **direct).endswith(" [0, 1]\n")
    assert "table/orphan.parquet" not in bucket.keys()
