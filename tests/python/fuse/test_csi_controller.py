"""Dynamic provisioning without Kubernetes. Tokens with the names and groups of service accounts stand in for pods."""

import contextlib
import errno
import uuid
from pathlib import PurePath
from signal import SIGKILL

import pytest

from fuse import csi_node
from fuse.conftest import fails, needs_root
from fuse.csi_node import Node, refused
from security.clusters import SecuredCluster
from stores.cluster import store_flags
from stores.s3 import Bucket, Server

pytestmark = needs_root


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("controller"))) as cluster:
        store = cluster.start().directory / "data"
        store.mkdir()
        cluster.cli("ns", "create", "data", store, "--wPolicy", "CACHE_THROUGH")
        cluster.cli("fs", "chmod", "755", "/data")
        yield cluster


@pytest.fixture
def node(secured):
    with contextlib.closing(Node(secured.binary, secured.admin.site.path)) as node:
        node.start("plugin", "mounts", "controller")
        yield node
        assert "panicked" not in node.log()


@pytest.fixture
def parent():
    return f"/data/{uuid.uuid4().hex[:8]}/volumes"


@pytest.fixture
def start_pod(secured, node, start_process):
    def start(namespace, account, volume):
        user = f"k8s_{namespace}_{account}"
        secured.cli("group", "add", f"k8s_{namespace}", user)
        return start_process(node.publish(uuid.uuid4().hex, {"token": secured.token(user).read_text()}, **volume))

    return start


def in_store(secured, path):
    return secured.directory / PurePath(path).relative_to("/")


def test_a_claim_is_shared_within_its_namespace_and_closed_to_others(secured, node, parent, start_pod):
    volume = node.create("pvc-1", "ml", path=parent)
    assert volume["path"] == f"{parent}/ml_claim_pvc-1/data"
    assert in_store(secured, volume["path"]).parent.stat().st_mode & 0o007 == 0
    writer = start_pod("ml", "writer", volume)
    writer.mkdir("d")
    writer.write_file("d/f", b"data")

    def check_access():
        colleague = start_pod("ml", "colleague", volume)
        colleague.write_file("d/f", b"+", "ab")
        colleague.write_file(f"d/{uuid.uuid4()}", b"new")
        stranger = start_pod("web", "default", {"path": parent})
        with fails(errno.EACCES):
            stranger.read_file("ml_claim_pvc-1/data/d/f")
        with fails(errno.EACCES):
            stranger.mkdir("ml_claim_pvc-1/data/theirs")

    check_access()
    secured.cli("fs", "rm", "-R", "--goosefsOnly", parent)
    check_access()
    assert secured.cli("fs", "cat", f"{volume['path']}/d/f") == "data++"


def test_a_chmod_in_the_volume_does_not_open_the_claim(secured, node, parent, start_pod):
    volume = node.create("pvc-1", "ml", path=parent)
    owner = start_pod("ml", "default", volume)
    owner.write_file("f", b"data")
    for path in (".", "f"):
        owner.chmod(path, 0o777)

    def check_closed():
        with fails(errno.EACCES):
            start_pod("web", "default", {"path": parent}).read_file(f"{PurePath(volume['path']).relative_to(parent)}/f")

    check_closed()
    secured.cli("fs", "rm", "-R", "--goosefsOnly", parent)
    check_closed()
    assert start_pod("ml", "colleague", volume).read_file("f") == b"data"


def test_a_claim_outlasts_the_deletion_of_all_its_keys(secured, node, start_pod, tmp_path):
    """A bucket's lifecycle rule also expires directory markers."""
    with Server("moto", tmp_path) as server:
        bucket = Bucket(server)
        secured.cli("ns", "create", "expiring", f"s3://{bucket.name}", *store_flags(server.endpoint))
        secured.cli("fs", "chmod", "711", "/expiring")
        volume = node.create("pvc-1", "ml", path="/expiring")
        for key in bucket.keys():
            bucket.delete(key)
        listed = secured.cli("fs", "ls", "-R", "/expiring", "-Dgoosefs.user.file.metadata.sync.interval=0")
        assert volume["path"] in listed
        start_pod("ml", "writer", volume).write_file("f", b"data")
        assert bucket.contents() == {"ml_claim_pvc-1/data/f": b"data"}


def test_only_a_class_that_says_so_deletes_data(secured, node, parent):
    kept = node.create("pvc-10", "ml", path=parent)
    deleted = node.create("pvc-1", "ml", path=parent, onDelete="delete")
    for volume in (kept, deleted):
        secured.cli("fs", "touch", f"{volume['path']}/ours")
        secured.cli("fs", "ls", volume["path"])
        (in_store(secured, volume["path"]) / "outside").touch()
    node.stop("controller", SIGKILL)
    node.start("controller")
    assert node.create("pvc-10", "ml", path=parent) == kept
    for volume_id in [kept["volume_id"], deleted["volume_id"], kept["path"], "static"] * 2:
        node.delete(volume_id)
    assert {it.name for it in in_store(secured, parent).rglob("*")} == {"ml_claim_pvc-10", "data", "ours", "outside"}
    assert not in_store(secured, deleted["path"]).parent.exists()


def test_a_class_can_choose_the_owner_and_group(secured, node, parent):
    node.create("pvc-1", "ml", path=parent + "/${pvc.namespace}", owner="ann", group="team-${pvc.namespace}")
    assert {"ann", "team-ml"} <= set(secured.cli("fs", "ls", f"{parent}/ml").split())


def test_a_refused_claim_names_the_cause_and_creates_nothing(secured, node, parent):
    for text, change in {
        "`path`": {"path": "relative"},
        "retain or delete": {"onDelete": "true"},
        '"ondelete" is not supported': {"ondelete": "delete"},
        "unknown variable": {"group": "${pvc.name}"},
        "volumeMode Filesystem": {"is_block": True},
        "cannot name": {"name": "a/b"},
    }.items():
        with refused(csi_node.INVALID_ARGUMENT, text):
            node.create(**{"name": "pvc-1", "namespace": "ml", "path": parent} | change)
    assert not in_store(secured, parent).exists()


def test_statistics_count_only_the_claims_own_files(node, parent, start_pod):
    volumes = {size: node.create(f"pvc-{size}", "ml", path=parent) for size in (1000, 3)}
    for size, volume in volumes.items():
        pod = start_pod("ml", "default", volume)
        pod.mkdir("d")
        pod.write_file("d/f", bytes(size))
        assert node.usage(pod.mount.path.name, volume["volume_id"]) == {"bytes": size, "inodes": 3}
