"""Nodes that leave. The worker of the pool `spare` names a Node object that has no kubelet."""

import json

import pytest

from kubernetes.release import TIMEOUT, Release
from kubernetes.rig import NODE, WAIT_SECONDS
from launcher import eventually

pytestmark = pytest.mark.full
SPARE = "spare"


@pytest.fixture
def release(rig):
    """The spare worker has the only copy of /data/cached."""
    times = {"goosefs.master.worker.list.lifetime": "5s"}
    with Release(rig, {"properties": times, "worker": {"pools": [{"name": "main"}, {"name": SPARE}]}}) as release:
        spec = {"taints": [{"key": "no-kubelet", "effect": "NoSchedule"}]}
        release.apply({"apiVersion": "v1", "kind": "Node", "metadata": {"name": SPARE}, "spec": spec})
        try:
            release.kubectl("set", "env", spare_pool(release), f"GOOSEFS_NODE_NAME={SPARE}")
            release.wait_ready()
            records = ["get", "configmap", f"{release.name}-nodes", "--output=jsonpath={.data}"]
            eventually(lambda: SPARE in release.kubectl(*records, check=False), WAIT_SECONDS, "the node's record")
            wait_for_states(release, ["ACTIVE"], SPARE)
            release.goosefs("fsadmin", "worker", "drain", "--wait", NODE)
            release.write("/data/cached", "only copy", "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
            release.goosefs("fsadmin", "worker", "activate", NODE)
            yield release
        finally:
            rig.kubectl("delete", "node", SPARE, "--ignore-not-found")


def spare_pool(release):
    return f"daemonset/{release.name}-worker-{SPARE}"


def states(release, *node):
    workers = json.loads(release.goosefs("fsadmin", "worker", "ls", "--json", *node))["workers"]
    return [worker["state"] for worker in workers]


def wait_for_states(release, wanted, *node):
    eventually(lambda: states(release, *node) == wanted, WAIT_SECONDS, f"workers in the states {wanted}")


def test_scaling_down_drains_the_worker_and_then_forgets_it(rig, release):
    rig.kubectl("taint", "node", SPARE, "ToBeDeletedByClusterAutoscaler=1:NoSchedule")
    wait_for_states(release, ["DRAINED"], SPARE)
    rig.kubectl("taint", "node", SPARE, "ToBeDeletedByClusterAutoscaler-")
    wait_for_states(release, ["ACTIVE"], SPARE)

    rig.kubectl("cordon", SPARE)
    wait_for_states(release, ["DRAINED"], SPARE)
    release.kubectl("delete", spare_pool(release), "--cascade=foreground", TIMEOUT)
    rig.kubectl("delete", "node", SPARE)
    wait_for_states(release, ["ACTIVE"])
    assert release.goosefs("fs", "cat", "/data/cached") == "only copy"


def test_the_worker_of_a_deleted_node_is_kept_while_files_depend_on_it(rig, release):
    release.kubectl("delete", spare_pool(release), "--cascade=foreground", TIMEOUT)
    release.kubectl("delete", "pods", release.master(0), *release.pods("nodes"), TIMEOUT)
    release.wait_ready()
    rig.kubectl("delete", "node", SPARE)
    release.wait_for_log(f"deployment/{release.name}-nodes", "1 files have no other copy")
    assert len(states(release)) == 2

    release.goosefs("fs", "rm", "/data/cached")
    wait_for_states(release, ["ACTIVE"])
