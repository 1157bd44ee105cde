"""A user can tell whether the acceleration worked, and a library that cannot be adapted still works."""

import contextlib
import subprocess
import sys

import pytest

import extras
from conftest import free_ports
from fuse.account import Account
from fuse.mount import why_unavailable
from package import scenarios
from stores.s3 import Bucket

pytestmark = pytest.mark.shared_cluster
LAUNCHER = ["-m", "goosefs_io", "run"]
SUMMARY = "the cache served nothing"
READ = "import s3fs; assert s3fs.S3FileSystem().open('{url}').read() == b'data'"


@pytest.fixture
def url(bucket) -> str:
    bucket.put("file", b"data")
    return f"s3://{bucket.name}/file"


def output_of(command: list[object], variables: dict[str, str]) -> str:
    with scenarios.launch(command, variables, stderr=subprocess.STDOUT) as process:
        return scenarios.finish(process)


def test_the_launcher_finds_the_users_own_mount(s3_python, url, bucket, proxy, tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    with contextlib.closing(Account(tmp_path / "my home", proxy.endpoint)) as user:
        mount = user.mount(f"s3://{bucket.name}")
        assert (mount / "file").read_bytes() == b"data"
        proxy.clear()
        assert output_of([s3_python, *LAUNCHER, "-c", READ.format(url=url)], user.environment) == ""
        assert proxy.requests("GetObject") == []


def test_a_bucket_without_a_namespace_is_named_once_and_at_the_exit(s3_python, s3_variables, s3_server):
    other = Bucket(s3_server)
    other.put_many({"one": b"data", "two": b"data"})
    code = "\n".join(READ.format(url=f"s3://{other.name}/{key}") for key in other.keys())
    during, at_exit = output_of([s3_python, *LAUNCHER, "-c", code], s3_variables).split(SUMMARY)
    assert during.count("is in no GooseFS namespace") == at_exit.count("is in no GooseFS namespace") == 1
    assert f"s3://{other.name}" in during


@pytest.mark.full
def test_an_unavailable_cluster_is_named_with_a_remedy(s3_python, url, proxy):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    variables = scenarios.job_variables(address, proxy.endpoint)
    at_exit = output_of([s3_python, *LAUNCHER, "-c", READ.format(url=url)], variables).partition(SUMMARY)[2]
    assert f"GooseFS at {address} is unavailable" in at_exit
    assert "GOOSEFS_MASTER_ADDR" in at_exit


def test_a_job_whose_children_read_from_the_cache_is_silent(s3_python, s3_variables, url):
    code = f"import subprocess, sys; subprocess.check_call([sys.executable, '-c', {READ.format(url=url)!r}])"
    assert output_of([s3_python, *LAUNCHER, "-c", code], s3_variables) == ""


def test_a_job_that_uses_no_adapted_library_is_told_so(s3_python, s3_variables):
    output = output_of([s3_python, *LAUNCHER, "-c", "pass"], s3_variables)
    assert SUMMARY in output
    assert "pyarrow's own client" in output
    assert "-I and -S ignore the launcher" in output_of([s3_python, *LAUNCHER, "-I", "-c", "pass"], s3_variables)


@pytest.mark.full
def test_an_import_before_accelerate_is_reported(s3_python, s3_variables, url):
    code = f"from s3fs import S3FileSystem; import goosefs_io; goosefs_io.accelerate(); S3FileSystem().cat('{url}')"
    assert "s3fs was imported before" in output_of([s3_python, "-c", code], s3_variables).partition(SUMMARY)[2]


@pytest.mark.full
def test_an_old_s3fs_is_left_alone(s3_variables, url, proxy):
    python = extras.environment("old-s3fs") / "python"
    options = {"endpoint_url": proxy.endpoint}
    code = f"import s3fs; assert s3fs.S3FileSystem(client_kwargs={options}).open('{url}').read() == b'data'"
    during = output_of([python, *LAUNCHER, "-c", code], s3_variables).partition(SUMMARY)[0]
    assert during.count("s3fs 0.4.2 is not accelerated") == 1
    assert "install s3fs>=" in during


def test_an_s3fs_with_other_private_methods_is_left_alone(s3_python, s3_variables, url):
    code = f"""
import goosefs_io, s3fs
original = s3fs.S3FileSystem
open_file = original._open
original._open = lambda self, path, mode, novelty=None, **kwargs: open_file(self, path, mode, **kwargs)
goosefs_io.accelerate()
assert s3fs.S3FileSystem is original
{READ.format(url=url)}
"""
    assert "is not accelerated, because its _open has" in output_of([s3_python, "-c", code], s3_variables)


def test_a_pyarrow_with_another_interface_is_left_alone(s3_variables, url):
    code = f"""
import abc, pyarrow.fs

class Newer(pyarrow.fs.FileSystemHandler):
    @abc.abstractmethod
    def novelty(self): ...

pyarrow.fs.FileSystemHandler = Newer
import goosefs_io.arrow

store = pyarrow.fs.S3FileSystem(endpoint_override='{s3_variables["AWS_ENDPOINT_URL"]}', region='us-east-1')
assert goosefs_io.arrow.accelerated(store) is store
assert store.open_input_file('{url.removeprefix("s3://")}').read() == b'data'
"""
    assert output_of([sys.executable, "-c", code], s3_variables).count("is not accelerated, because") == 1


@pytest.mark.full
def test_a_pandas_with_other_private_functions_is_left_alone(frames_python, s3_variables, bucket):
    code = f"""
import goosefs_io, pandas
resolve = pandas.io.parquet._get_path_or_handle
pandas.io.parquet._get_path_or_handle = lambda *arguments, **options: resolve(*arguments, **options)
goosefs_io.accelerate()
pandas.DataFrame({{'n': [1]}}).to_parquet('s3://{bucket.name}/t')
assert pandas.read_parquet('s3://{bucket.name}/t').n.tolist() == [1]
"""
    assert "is not accelerated, because its _get_path" in output_of([frames_python, "-c", code], s3_variables)
