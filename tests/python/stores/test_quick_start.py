"""The main job on real input: the manual's first cluster, then a Parquet table on MinIO that is read and extended."""

import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys

import goosefs
import pyarrow as pa
import pyarrow.fs
import pyarrow.parquet as pq
import pytest

from conftest import START_SECONDS, eventually, get
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

PAGE = pathlib.Path(__file__).parents[3] / "docs/start/concepts.md"
ISOLATED = "QUICK_START_TEST_IS_ISOLATED"
ROWS_PER_DAY = 200_000


@pytest.mark.minio
def test_a_parquet_table_is_read_cold_then_warm_and_a_partition_is_published_by_rename(request, tmp_path):
    if ISOLATED not in os.environ:
        return run_in_network_namespace(request.node, tmp_path)
    bucket, proxy = request.getfixturevalue("bucket"), request.getfixturevalue("proxy")
    s3 = pyarrow.fs.S3FileSystem(
        access_key=ACCESS_KEY, secret_key=SECRET_KEY, region=REGION, endpoint_override=bucket.server.endpoint
    )
    table = pa.concat_tables(events(day) for day in (1, 2, 3))
    pq.write_to_dataset(table, f"{bucket.name}/events", partition_cols=["day"], filesystem=s3)
    parts = set(bucket.contents("events/"))

    with quick_start(bucket, proxy, tmp_path) as fs:
        proxy.clear()
        assert read_events(fs).equals(table)
        assert {sent.key for sent in proxy.requests("GetObject")} == parts
        proxy.clear()
        assert read_events(fs).equals(table)
        assert proxy.requests(where=lambda sent: sent.method == "GET") == []

        new_day = events(4)
        staging = "/lake/events/_temporary/day=4"
        fs.mkdir(staging, recursive=True)
        for index, batch in enumerate(new_day.drop_columns("day").to_batches(ROWS_PER_DAY // 8)):
            buffer = pa.BufferOutputStream()
            pq.write_table(pa.table(batch), buffer)
            fs.write_file(f"{staging}/part-{index}.parquet", buffer.getvalue().to_pybytes())
        fs.write_file(f"{staging}/_SUCCESS", b"")
        fs.rename(staging, "/lake/events/day=4")

        table = pa.concat_tables([table, new_day])
        # Cut GooseFS off from the bucket, so that nothing can catch up after the rename has returned.
        with proxy.hold():
            assert "events/day=4/_SUCCESS" in bucket.keys()
            assert bucket.keys("events/_temporary/day=4") == []
            published = pq.read_table(f"{bucket.name}/events", filesystem=s3)
            assert published.cast(table.schema).sort_by("id").equals(table)
        assert read_events(fs).equals(table)


def events(day):
    ids = range(day * ROWS_PER_DAY, (day + 1) * ROWS_PER_DAY)
    return pa.table({"id": ids, "user": [f"user-{n * 7919 % 100_003}" for n in ids], "day": [day] * len(ids)})


def read_events(fs):
    """Reads the table through GooseFS. Like query engines, it ignores names that start with an underscore."""

    def visible(path):
        return [status for status in fs.list_status(path) if not status.name.startswith("_")]

    parts = []
    for partition in visible("/lake/events"):
        day = int(partition.name.removeprefix("day="))
        for file in visible(partition.path):
            part = pq.read_table(pa.BufferReader(fs.read_file(file.path)))
            parts.append(part.append_column("day", pa.repeat(day, len(part))))
    return pa.concat_tables(parts).sort_by("id")


@contextlib.contextmanager
def quick_start(bucket, proxy, home):
    """Runs the code blocks of the page, checks their results, and yields the official client."""
    start, commands, python = re.findall(r"^```\w+\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    content = b"An object that was in the bucket before.\n"
    variables = {
        "AWS_ENDPOINT_URL": proxy.endpoint,
        "AWS_REGION": REGION,
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "BUCKET": bucket.name,
        "OBJECT": "notes/about.txt",
    }
    bucket.put(variables["OBJECT"], content)
    (home / "bin").mkdir()
    (home / "bin" / "goosefs").symlink_to(os.path.abspath(os.environ["GOOSEFS_BIN"]))
    environment = clean_environment() | variables | {"HOME": str(home), "PATH": f"{home}/bin:{os.environ['PATH']}"}

    def output_of(*command):
        return subprocess.check_output(command, env=environment, cwd=home, text=True, timeout=120).splitlines()

    server = subprocess.Popen(["sh", "-c", "exec " + start.strip().removesuffix("&")], env=environment, cwd=home)
    try:
        eventually(lambda: get(9201, "/readyz") is not None, START_SECONDS, "goosefs local to be ready")
        *listing, cold_size, warm_size = output_of("sh", "-ec", commands)
        assert any(line.endswith("/lake/events") for line in listing)
        (python_size,) = output_of(sys.executable, "-c", python)
        assert cold_size == warm_size == python_size == str(len(content))
        assert len(proxy.requests("GetObject", variables["OBJECT"])) == 1
        # A write with default settings is uploaded after it returns.
        eventually(lambda: bucket.keys("hello.txt"), what="hello.txt to be uploaded")
        assert bucket.get("hello.txt") == b"hello\n"
        with contextlib.closing(goosefs.Goosefs(goosefs.Config("127.0.0.1:9200"))) as fs:
            yield fs
    finally:
        server.kill()
        server.wait()


def run_in_network_namespace(test, tmp_path):
    """Runs the test again with a private loopback interface, because the page uses the standard ports."""
    if not os.environ.get("GOOSEFS_TEST_MINIO"):
        pytest.skip("MinIO is not installed: put micromamba or minio on PATH")
    unshare = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if not shutil.which("unshare") or subprocess.run([*unshare, "true"]).returncode != 0:
        pytest.skip("needs `unshare --map-root-user --net` and the ip command (iproute2)")
    command = [sys.executable, "-m", "pytest", "--full", f"--basetemp={tmp_path}/tmp", f"{test.path}::{test.name}"]
    environment = clean_environment() | {name: os.environ[name] for name in ("GOOSEFS_BIN", "GOOSEFS_TEST_MINIO")}
    # The official client takes its user name from $USER, and inside the namespace everyone is root.
    environment |= {ISOLATED: "1", "USER": "root"}
    done = subprocess.run(unshare + command, env=environment, capture_output=True, text=True)
    if done.returncode != 0 or "1 passed" not in done.stdout:
        pytest.fail(done.stdout + done.stderr, pytrace=False)
