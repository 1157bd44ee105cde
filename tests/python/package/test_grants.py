"""A warm small file costs the leader one call, and the worker still enforces permissions."""

import getpass
import time

import pytest

from conftest import eventually
from fleet.crowd import leader_calls
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, local_port, read

FILES = {f"f{number}": b"%d" % number * 1000 for number in range(100)}


@pytest.fixture
def warm(start_cluster, bucket):
    def start(settings=(), **options):
        bucket.put_many(FILES)
        cluster = start_cluster(dict(settings), **options)
        # A load leaves the permissions of its user in the worker's cache.
        cluster.cli("fs", "distributedLoad", "/data", user="loader")
        eventually(lambda: cluster.cli("fs", "ls", "/data").count("100%") == len(FILES))
        return cluster

    return start


def connect(cluster, user):
    from goosefs_io import GooseFileSystem

    return GooseFileSystem(cluster.address, {"goosefs.security.login.username": user})


def calls_to_read(cluster, read_file):
    def read_all():
        assert {name: read_file(name) for name in FILES} == FILES

    return leader_calls(cluster, read_all)


def test_the_worker_does_not_repeat_a_lookup(warm):
    cluster = warm()
    # Each reader is another user, so that it finds no permission in the worker's cache.
    fs = connect(cluster, "single")
    calls = calls_to_read(cluster, lambda name: fs.cat_file(f"/data/{name}"))
    assert calls["Resolve"] == 0 and calls.total() <= len(FILES) + 2

    calls = leader_calls(cluster, lambda: connect(cluster, "batched").cat([f"/data/{name}" for name in FILES]))
    assert calls.total() <= 0.05 * len(FILES)

    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), "gateway").client()
    calls = calls_to_read(cluster, lambda name: read(s3, name))
    assert calls["Resolve"] == 0 and calls["Lookup"] == len(FILES)

    # Official clients carry no grant.
    official = cluster.client()
    assert calls_to_read(cluster, lambda name: official.read_file(f"/data/{name}"))["Resolve"] == len(FILES)


@pytest.mark.parametrize("flags", [[], ["--readonly"]])
def test_a_mount_makes_one_call_per_file(warm, flags):
    if reason := why_unavailable():
        pytest.skip(reason)
    cluster = warm(flags=flags)
    with Mount(cluster) as mount:
        calls = calls_to_read(cluster, lambda name: (mount / name).read_bytes())
    assert calls.total() <= len(FILES) + 10, calls


def test_grants_work_with_tls(start_secured, bucket, proxy):
    bucket.put("f", b"content")
    cluster = start_secured()
    cluster.mount("data", f"s3://{bucket.name}/", proxy.endpoint)
    cluster.cli("fs", "chmod", "-R", "755", "/data")
    cluster.cli("fs", "distributedLoad", "/data")
    eventually(lambda: "100%" in cluster.cli("fs", "ls", "/data"))
    before = cluster.scrape(cluster.ports["worker_web"], "goosefs_worker_resolves_total")
    from goosefs_io import GooseFileSystem

    settings = {
        "goosefs.security.tls.ca.file": str(cluster.authority / "ca.pem"),
        "goosefs.security.token.file": str(cluster.token("bob")),
    }
    assert GooseFileSystem(cluster.address, settings).cat_file("/data/f") == b"content"
    assert before and cluster.scrape(cluster.ports["worker_web"], "goosefs_worker_resolves_total") == before


def test_a_lookup_grants_nothing_without_read_permission(warm):
    cluster = warm()
    cluster.cli("fs", "chmod", "600", "/data/f0")
    assert connect(cluster, getpass.getuser()).cat_file("/data/f0") == FILES["f0"]
    results = connect(cluster, "bob").cat(["/data/f0", "/data/f1"], on_error="return")
    assert isinstance(results["/data/f0"], PermissionError)
    assert results["/data/f1"] == FILES["f1"]


def test_an_unused_grant_expires_with_the_permission(warm):
    cluster = warm({"goosefs.master.right.lifetime": "1s"})
    with connect(cluster, "bob").open("/data/f0") as file:
        opened = time.monotonic()
        cluster.cli("fs", "chmod", "600", "/data/f0")
        eventually(lambda: time.monotonic() > opened + 1.1)
        with pytest.raises(PermissionError):
            file.read()


def test_a_grant_from_before_a_restart_is_replaced_by_a_lookup(warm):
    cluster = warm()
    with connect(cluster, "bob").open("/data/f0") as file:
        cluster.restart()
        assert leader_calls(cluster, file.read)["Resolve"] == 1
