"""pandas and pyarrow keep their own S3 client, and take file content from the cache."""

import io
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pyarrow.parquet
import pytest

import extras
from package import scenarios

pytestmark = pytest.mark.shared_cluster
ROWS = 20_000


def parquet(numbers) -> bytes:
    output = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table({"n": numbers}), output)
    return output.getvalue()


@pytest.fixture
def table(bucket) -> int:
    """Stores a table of eight files, and returns its sum."""
    bucket.put_many({f"table/{index}.parquet": parquet(range(ROWS)) for index in range(8)})
    return 8 * sum(range(ROWS))


@pytest.fixture
def start_arrow_job(start_job):
    return lambda: start_job(sys.executable, program="arrow_job")


def test_pandas_reads_what_it_has_written_from_the_cache(start_job, cluster, bucket, proxy):
    cluster.cli("ns", "setPolicy", "--freshness", "10min", "data")
    job = start_job(sys.executable, {"PYTHONPATH": extras.directory_of("pandas")}, program="pandas_job")

    job("pandas.DataFrame({'n': [1, 2, 3], 'day': list('aab')}).to_parquet('@/t', partition_cols=['day'])")
    assert job("numbers('@/t')") == [1, 2, 3]
    proxy.clear()
    assert job("numbers('@/t')") == [1, 2, 3]
    assert proxy.requests("GetObject") == []

    job("write('@/log', [0])")
    for number in range(1, 6):
        job(f"write('@/log', [*numbers('@/log'), {number}])")
    assert pyarrow.parquet.read_table(io.BytesIO(bucket.get("log")))["n"].to_pylist() == list(range(6))

    job("[write('@/dir/1.parquet', [1]), numbers('@/dir'), write('@/dir/2.parquet', [2])]")
    assert job("[numbers('@/dir/2.parquet'), numbers('@/dir')]") == [[2], [1, 2]]

    assert job("write('@/a::b', [7]) or numbers('@/a::b')") == [7]

    job("os.environ.update(AWS_ACCESS_KEY_ID='renewed')")
    proxy.clear()
    job("numbers('@/log')")
    assert "Credential=renewed/" in proxy.requests()[0].headers["authorization"]


@pytest.mark.full
def test_pandas_checks_the_files_of_a_table_concurrently(start_job, frames_python, proxy, table):
    job = start_job(frames_python, program="pandas_job")
    with ThreadPoolExecutor(1) as pool, proxy.hold("HeadObject", "table/*.parquet") as held:
        reading = pool.submit(job, "sum(numbers('@/table'))")
        held.wait(8)
    assert reading.result() == table


@pytest.mark.full
def test_s3fs_sees_the_writes_of_pandas(start_job, frames_python, cluster):
    cluster.cli("ns", "setPolicy", "--freshness", "10min", "data")
    job = start_job(frames_python, program="pandas_job")
    job("[write('@/dir/1.parquet', [0]), numbers('@/dir')]")
    job("[write('@/dir/1.parquet', [1]), write('@/dir/2.parquet', [2])]")
    assert job("numbers('@/dir/1.parquet', storage_options={})") == [1]
    assert len(job("fsspec.filesystem('s3').glob('@/dir/*.parquet')")) == 2


@pytest.mark.parametrize("freshness", ["never", pytest.param("default", marks=pytest.mark.full)])
def test_pyarrow_reads_the_version_that_its_client_reports(start_arrow_job, cluster, bucket, proxy, table, freshness):
    cluster.cli("ns", "setPolicy", "--freshness", freshness, "data")
    cluster.cli("fs", "load", "/data")
    job = start_arrow_job()
    proxy.clear()
    assert job("[total('$/table'), scanned('$/table')]") == [table, table]
    assert proxy.requests("GetObject") == []

    bucket.put("table/0.parquet", parquet([-1]))
    assert job("total('$/table/0.parquet')") == -1
    bucket.delete("table/0.parquet")
    assert job("total('$/table/0.parquet')") == "FileNotFoundError"
    with proxy.refuse("HeadObject"):
        assert job("fs.open_input_file('$/table/1.parquet')") == "OSError"

    proxy.clear()
    with proxy.respond("HeadObject", "table/1.parquet", headers={"content-length": len(parquet(range(ROWS)))}):
        assert job("total('$/table/1.parquet')") == sum(range(ROWS))
    assert proxy.requests("GetObject"), "a file without an ETag came from the cache"


def test_replacing_more_partitions_than_arrow_has_threads_does_not_hang(start_arrow_job, bucket):
    bucket.put("out/n=0/old", b"")
    assert start_arrow_job()("pyarrow.set_io_thread_count(1) or replace_partitions('$/out', 3)") is None
    assert list(bucket.contents()) == [f"out/n={number}/part-0.parquet" for number in range(3)]


def test_pickled_and_forked_file_systems_use_the_cache(start_arrow_job, cluster, proxy, table):
    cluster.cli("fs", "load", "/data")
    job = start_arrow_job()
    proxy.clear()
    assert job("total('$/table')") == table
    assert job("pickle.loads(pickle.dumps(fs)) == fs") is True
    for method in ["fork", "spawn"]:
        assert job(f"scanned_in_worker('{method}', '$/table')") == table
    assert proxy.requests("GetObject") == []


@pytest.mark.parametrize("repeats", [1, pytest.param(10, marks=pytest.mark.full)])
@pytest.mark.parametrize("function", ["total", "first_row"])
def test_a_program_exits_normally_right_after_a_read(s3_variables, bucket, table, function, repeats):
    for _ in range(repeats):
        command = [sys.executable, "-c", f"import arrow_job; arrow_job.{function}('{bucket.name}/table')"]
        with scenarios.launch(command, s3_variables, stderr=subprocess.STDOUT) as process:
            assert scenarios.finish(process) == ""


def test_a_program_that_has_wrapped_nothing_exits_without_a_pause():
    code = "import time, goosefs_io.arrow; time.sleep = print"
    with scenarios.launch([sys.executable, "-c", code], {}) as process:
        assert scenarios.finish(process) == ""


@pytest.mark.own_cluster
def test_an_open_file_outlives_a_dead_cache_but_mixes_no_versions(start_arrow_job, cluster, bucket):
    bucket.put_many({"stays": b"content", "replaced": b"old"})
    job = start_arrow_job()
    assert job("len(files := [fs.open_input_file('$/stays'), fs.open_input_file('$/replaced')])") == 2
    bucket.put("replaced", b"new")
    cluster.kill()
    assert job("files[0].read_at(4, 3)") == b"tent"
    assert job("files[1].read()") == "OSError"
    assert job("fs.open_input_file('$/replaced').read()") == b"new"
