"""Current SDKs at their default settings. The programs and their pinned versions are in `sdks`."""

import random
import shutil
import subprocess
from pathlib import Path

import pytest

import extras
from fuse import tools
from s3.gateway import MIB, listed, read
from stores.s3 import clean_environment

SDKS = Path(__file__).parent / "sdks"
DATA = random.Random(1).randbytes(20 * MIB)
UPLOADED = {"single": DATA, "parts": DATA, "empty": b"", "presigned": b"by URL"}
pytestmark = pytest.mark.full


@pytest.fixture(scope="session")
def programs():
    """The directory with Node.js and restic."""
    return tools.conda(SDKS / "programs.txt")


@pytest.fixture
def run(tmp_path):
    """Runs a client of `endpoint` in a directory that has DATA in `source/large`."""
    (tmp_path / "source").mkdir()
    (tmp_path / "source/large").write_bytes(DATA)

    def run(endpoint, *command, **variables):
        environment = clean_environment() | endpoint.variables() | {"HOME": str(tmp_path)} | variables
        subprocess.run(command, env=environment, cwd=tmp_path, timeout=600, check=True)

    return run


def test_boto3_over_https(https_gateway, bucket, tmp_path):
    s3 = https_gateway.client()
    (tmp_path / "large").write_bytes(DATA)
    s3.put_object(Bucket="data", Key="single", Body=DATA)
    s3.put_object(Bucket="data", Key="empty")
    s3.upload_file(tmp_path / "large", "data", "first")
    s3.copy({"Bucket": "data", "Key": "first"}, "data", "parts")
    s3.delete_object(Bucket="data", Key="first", VersionId="null")
    s3.download_file("data", "parts", tmp_path / "copy")
    assert read(s3, "single") == (tmp_path / "copy").read_bytes() == DATA
    assert bucket.contents() == {"single": DATA, "parts": DATA, "empty": b""}


def test_javascript_sdk(programs, run, gateway, bucket, tmp_path):
    def install(directory):
        for name in ["package.json", "package-lock.json"]:
            shutil.copy(SDKS / "js" / name, directory)
        flags = ["--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"]
        subprocess.run([programs / "node", programs / "npm", "ci", *flags], cwd=directory, check=True)

    (tmp_path / "node_modules").symlink_to(extras.once(SDKS / "js/package-lock.json", install) / "node_modules")
    run(gateway, programs / "node", shutil.copy(SDKS / "js/main.mjs", tmp_path), "source/large")
    assert bucket.contents() == UPLOADED


def test_go_sdk_over_https(run, https_gateway, bucket, tmp_path):
    def build(cache):
        settings = ["GOTOOLCHAIN=local", "GOFLAGS=-modcacherw", "CGO_ENABLED=0", f"GOCACHE={cache}/build"]
        command = [tools.program("go"), "build", "-C", SDKS / "go", "-buildvcs=false", "-o", tmp_path / "main"]
        subprocess.run(["env", "-u", "GOROOT", f"GOPATH={cache}", *settings, *command], check=True)

    # Only the dependencies are cached, so that a change of main.go takes effect.
    build(extras.once(SDKS / "go/go.sum", build))
    run(https_gateway, tmp_path / "main", "source/large")
    assert bucket.contents() == UPLOADED


def test_s3torchconnector(run, gateway, bucket):
    bucket.put_many({"set/_SUCCESS": b"", "set/a b": b"sample"})
    run(gateway, tools.training(SDKS / "s3torchconnector.txt"), SDKS / "checkpoint.py")
    assert bucket.head("model.pt")["ContentLength"] > 20_000_000


def test_restic(programs, run, gateway, s3, bucket, tmp_path):
    def restic(*arguments):
        repository = f"s3:{gateway.url}/data/backup"
        run(gateway, programs / "restic", "--repo", repository, *arguments, RESTIC_PASSWORD="test")

    restic("init")
    restic("backup", "source")
    (tmp_path / "source/large").write_bytes(DATA[::-1])
    restic("backup", "source")
    restic("forget", "--keep-last", "1", "--prune")
    restic("check", "--read-data")
    restic("restore", "latest", "--target", "copy")
    assert (tmp_path / "copy/source/large").read_bytes() == DATA[::-1]
    assert listed(s3)[0] == bucket.keys() and len(bucket.keys("backup/snapshots/")) == 1
