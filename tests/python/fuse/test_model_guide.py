"""The code blocks of docs/use/models.md, with the real loaders."""

import contextlib
import dataclasses
import getpass
import json
import re
import subprocess
import zlib
from pathlib import Path

import pytest

import extras
from bench.split_cluster import SplitCluster
from conftest import eventually
from fuse import tools
from fuse.account import COMMAND_SECONDS, Account
from fuse.conftest import MIB, content
from fuse.test_dense_reads import CACHE, requested_bytes
from s3.gateway import proxy_process
from stores.s3 import Bucket

pytestmark = [pytest.mark.full, pytest.mark.minio]

PAGE = Path(__file__).parents[3] / "docs/use/models.md"
BLOCKS = re.findall(r"^```\w+\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
MOUNT_BUCKET, LOAD_FILES, MOUNT_CLUSTER, USE_GATEWAY, STREAM, LOAD_AHEAD, LOAD_MOUNT, RELEASE = BLOCKS
PRINT_CHECKSUMS = """
import json, zlib
print(json.dumps({name: zlib.crc32(tensor.numpy()) for name, tensor in weights.items()}))
"""
# A shard has two blocks, and is large enough for a mount's prefetch.
TENSOR_SIZES = [4096, 6 * MIB] * 12
SHARDS = 2


@dataclasses.dataclass
class Version:
    size: int
    checksums: dict[str, int]


def upload(bucket, version):
    import numpy
    import safetensors.numpy

    uploaded = Version(0, {})
    for shard in range(SHARDS):
        sizes = {f"shard{shard}.layer{n}": size for n, size in enumerate(TENSOR_SIZES)}
        tensors = {name: numpy.frombuffer(content(size, version + name), numpy.uint8) for name, size in sizes.items()}
        data = safetensors.numpy.save(tensors)
        bucket.put(f"models/llama/{version}/model-{shard}.safetensors", data)
        uploaded.size += len(data)
        uploaded.checksums |= {name: zlib.crc32(tensor) for name, tensor in tensors.items()}
    return uploaded


@pytest.fixture(scope="module")
def bucket(minio_server):
    extras.install("safetensors")
    return Bucket(minio_server)


@pytest.fixture(scope="module")
def first(bucket):
    return upload(bucket, "v1")


@pytest.fixture
def user(tmp_path, proxy):
    python = tools.training(extras.HERE / "requirements/model-loaders.txt")
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as account:
        account.environment["PATH"] = f"{python.parent}:{account.environment['PATH']}"
        account.environment["USER"] = getpass.getuser()
        yield account


@pytest.fixture
def cluster(tmp_path, bucket, proxy, user):
    """Three workers and the namespace `models`. The user's settings name the master."""
    with contextlib.closing(SplitCluster(tmp_path / "cluster", CACHE)) as cluster:
        cluster.start().add_workers(2)
        cluster.mount("models", f"s3://{bucket.name}/models", proxy.endpoint)
        user.environment["GOOSEFS_MASTER_ADDR"] = cluster.address
        yield cluster


def sh(user, script, *arguments):
    command = ["bash", "-euc", script, "bash", *arguments]
    return subprocess.check_output(command, env=user.environment, cwd=user.home, text=True, timeout=COMMAND_SECONDS)


def loaded_checksums(user, program, setup=""):
    return json.loads(sh(user, setup + 'python -c "$1"', program + PRINT_CHECKSUMS))


def cached_bytes(user, path):
    return json.loads(user.cli("fs", "du", "-s", "--json", path))["cachedBytes"]


def test_safetensors_loads_from_a_mounted_bucket_and_then_from_its_cache(first, bucket, user, proxy):
    mount = MOUNT_BUCKET.replace("s3://bucket", f"s3://{bucket.name}")
    user.adopt("models", sh(user, mount))
    assert loaded_checksums(user, LOAD_FILES) == first.checksums
    assert first.size <= requested_bytes(proxy) <= 1.05 * first.size
    user.cli("umount", "models")

    proxy.clear()
    user.adopt("models", sh(user, mount))
    assert loaded_checksums(user, LOAD_FILES) == first.checksums
    assert not proxy.requests("GetObject")


def test_a_mount_of_a_bucket_loads_a_version_that_it_listed_during_the_upload(bucket, user, proxy):
    user.adopt("models", sh(user, MOUNT_BUCKET.replace("s3://bucket", f"s3://{bucket.name}")))
    bucket.put("models/llama/v3/config.json", b"{}")
    assert sh(user, "ls models/llama/v3").split() == ["config.json"]
    third = upload(bucket, "v3")
    sh(user, LOAD_MOUNT.replace("v2", "v3"))
    proxy.clear()
    assert loaded_checksums(user, LOAD_FILES.replace("v1", "v3")) == third.checksums
    assert not proxy.requests("GetObject")


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_the_streamer_loads_through_the_gateway(host, first, cluster, user, proxy):
    with proxy_process(cluster, cluster.address) as (_, port):
        setup = USE_GATEWAY.replace("127.0.0.1:9211", f"{host}:{port}")
        assert f":{port}" in setup
        assert loaded_checksums(user, STREAM, setup) == first.checksums
    assert first.size <= requested_bytes(proxy) <= 1.05 * first.size


def test_a_new_version_is_loaded_ahead_and_the_old_one_released(first, bucket, cluster, user, proxy):
    user.adopt("models", sh(user, MOUNT_CLUSTER))
    assert loaded_checksums(user, LOAD_FILES) == first.checksums
    sh(user, LOAD_AHEAD.replace("v2", "v1"))

    second = upload(bucket, "v2")
    proxy.clear()
    sh(user, LOAD_AHEAD)
    assert second.size <= requested_bytes(proxy) <= 2 * 1.05 * second.size
    proxy.clear()
    cluster.kill_worker(0)
    assert loaded_checksums(user, LOAD_FILES.replace("v1", "v2")) == second.checksums
    assert not proxy.requests("GetObject")

    cluster.start_worker_again(0)
    sh(user, RELEASE)
    eventually(lambda: cached_bytes(user, "/models/llama/v1") == 0)
    eventually(lambda: cached_bytes(user, "/models/llama/v2") == second.size)
    assert len(bucket.keys("models/llama/v1/")) == SHARDS
