"""The packaged binary and chart on two nodes, under workloads that end at their first error or wrong byte."""

import json

import pytest

from kubernetes import packaged
from kubernetes.csi_workload import IDLE, Pod, Workload, inline
from kubernetes.release import TIMEOUT, Release
from kubernetes.rig import NODE, WAIT_SECONDS
from launcher import eventually

pytestmark = pytest.mark.full

NEXT_TAG = "2"


@pytest.fixture
def release(rig, packaged_chart):
    """The third master runs on `release.second`."""
    rig.tag(packaged.REFERENCE, f"{packaged.IMAGE['repository']}:{NEXT_TAG}")
    values = {
        "image": packaged.IMAGE,
        "master": {"replicas": 3},
        "jobs": {"nodeSelector": {"kubernetes.io/hostname": NODE}},
    }
    # This loads the images, which the second node copies.
    release = Release(rig, values, csi=True, chart=packaged_chart)
    with rig.second_node() as release.second:
        release.master_nodes[2] = release.second.name
        with release:
            yield release
            print(release.diagnosis())


def workers(release):
    listed = json.loads(release.goosefs("fsadmin", "worker", "ls", "--json"))["workers"]
    return {it["id"]: it["state"] for it in listed}


def images(release):
    specs = [pod["spec"] for pod in release.get("pods")["items"] if "deletionTimestamp" not in pod["metadata"]]
    return {it["image"] for spec in specs for it in spec["containers"] if "goosefs" in it["image"]}


def fill(release, node):
    """Starts the pod `training`, which requests all the CPU that is left on the node."""

    def millicores(resources):
        text = resources.get("cpu", "0")
        return int(text[:-1]) if text.endswith("m") else 1000 * int(text)

    pods = release.get("pods", "--all-namespaces", f"--field-selector=spec.nodeName={node}")["items"]
    used = sum(millicores(it["resources"].get("requests", {})) for pod in pods for it in pod["spec"]["containers"])
    free = millicores(release.get("node", node)["status"]["allocatable"]) - used
    container = {"name": "main", "image": "localhost/busybox:test", "command": ["sh", "-c", IDLE]}
    container |= {"imagePullPolicy": "Never", "resources": {"requests": {"cpu": f"{free}m"}}}
    spec = {"nodeSelector": {"kubernetes.io/hostname": node}, "containers": [container]}
    release.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "training"}, "spec": spec})
    release.kubectl("wait", "pod/training", "--for=condition=Ready", TIMEOUT)


def test_an_upgrade_and_a_rollback_on_a_full_node_disturb_no_pod(release):
    ids = workers(release).keys()
    before = release.permissions("/data")
    fill(release, release.second.name)
    with Workload(release) as first, Workload(release, release.second.name) as second:

        def check(tag):
            first.check()
            second.check()
            wanted = {f"{packaged.IMAGE['repository']}:{tag}"}
            eventually(lambda: images(release) == wanted, WAIT_SECONDS, f"all pods to run {wanted}")
            assert "deletionTimestamp" not in release.get("pod", "training")["metadata"]

        check(packaged.IMAGE["tag"])
        release.upgrade({"image": {"tag": NEXT_TAG}, "namespaces": {"data": {"mode": "0777"}}})
        check(NEXT_TAG)
        assert release.permissions("/data")[0] == "drwxrwxrwx"
        release.rollback()
        check(packaged.IMAGE["tag"])
    assert release.permissions("/data") == before
    assert len(ids) == 2 and workers(release).keys() == ids


def test_a_pod_sees_no_error_when_the_leaders_node_loses_power(release):
    second = release.second
    healthy = workers(release)
    release.wait_for_voters(3)
    if release.leader() != release.master(2):
        (address,) = [it["address"] for it in release.members() if it["address"].startswith(release.master(2))]
        release.goosefs("fsadmin", "journal", "quorum", "elect", "-address", address)
    with Workload(release) as workload:
        volume = inline(release, "workload")
        with Pod(release, volume, node=second.name) as writer:
            checksum = writer.sh("head -c 4000000 /dev/urandom | tee saved | sha256sum")
        workload.check()
        second.halt()
        workload.check()
        assert workload.sh("sha256sum <saved") == checksum

        eventually(lambda: "LOST" in workers(release).values(), WAIT_SECONDS, "the worker to be lost")
        second.join()
        release.wait_for_voters(3)
        eventually(lambda: workers(release) == healthy, WAIT_SECONDS, "the same worker to return")
        with Pod(release, volume, node=second.name) as reader:
            assert reader.sh("sha256sum <saved") == checksum
        workload.check()

        second.halt()
        release.kubectl("delete", "node", second.name)
        eventually(lambda: len(workers(release)) == 1, WAIT_SECONDS, "the worker to be forgotten")
