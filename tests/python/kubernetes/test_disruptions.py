"""Disrupts three masters, two workers and the CSI driver, while a pod writes and verifies files.

The pod ends at its first error, so a test passes only if the application has seen none.
"""

import json

import pytest

from kubernetes.csi_workload import Workload
from kubernetes.release import TIMEOUT, Release
from kubernetes.rig import WAIT_SECONDS, CommandFailed
from launcher import eventually

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def release(rig):
    # With this timeout, only its pings can tell a worker that the leader has gone silent.
    worker = {"pools": [{"name": "a"}, {"name": "b"}], "properties": {"goosefs.worker.master.timeout": "1h"}}
    with Release(rig, {"master": {"replicas": 3}, "worker": worker}, csi=True) as release:
        yield release


def workers(release):
    return json.loads(release.goosefs("fsadmin", "worker", "ls", "--json"))["workers"]


def replace(release, pod):
    release.kubectl("delete", "pod", pod, TIMEOUT)
    release.wait_ready()


def test_each_worker_has_its_own_address_and_socket(release):
    pods = release.pods("worker")
    assert {it["host"] for it in workers(release)} == {release.get("pod", pod)["status"]["podIP"] for pod in pods}
    assert release.exec(pods[0], "ls", "/run/goosefs/sockets").split() == [f"{pod}.sock" for pod in pods]


def test_an_application_sees_no_error_during_an_upgrade_and_restarts(rig, release):
    ids, old_image = {it["id"] for it in workers(release)}, "{repository}:{tag}".format(**release.values["image"])
    rig.tag(old_image, "localhost/goosefs:next")
    with Workload(release) as workload:
        for disrupt in [
            lambda: release.upgrade({"image": {"tag": "next"}}),
            lambda: replace(release, release.leader()),
            lambda: replace(release, release.pods("worker")[0]),
            lambda: workload.kill("daemon"),
            lambda: replace(release, *release.pods("csi-plugin")),
        ]:
            workload.check()
            disrupt()
    assert old_image not in release.kubectl("get", "pods", "--output=jsonpath={.items[*].spec.containers[*].image}")
    assert {it["id"] for it in workers(release)} == ids


def test_writes_continue_when_the_leader_goes_silent_and_no_other_master_can_be_evicted(rig, release):
    leader = release.leader()
    index = int(release.exec(leader, "cat", "/sys/class/net/eth0/iflink"))
    (link,) = [it["ifname"] for it in json.loads(rig.run("ip", "-json", "link")) if it["ifindex"] == index]
    other = next(pod for pod in release.pods("master") if pod != leader)
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": other}})
    with Workload(release) as workload:
        workload.check()
        rig.run("ip", "link", "set", link, "nomaster")
        workload.check()
        release.kubectl("wait", f"pdb/{release.name}-master", "--for=jsonpath={.status.currentHealthy}=2", TIMEOUT)
        with pytest.raises(CommandFailed, match="disruption budget"):
            url = f"/api/v1/namespaces/{release.namespace}/pods/{other}/eviction"
            release.kubectl("create", "--raw", url, "-f", "-", stdin=eviction)
        replace(release, leader)


def test_a_removed_worker_uploads_its_files_before_it_stops(release):
    delayed = ["writetype.default=ASYNC_THROUGH", "persistence.initial.wait.time=1d"]
    release.write("/data/pending", "uploaded late", *(f"-Dgoosefs.user.file.{setting}" for setting in delayed))
    assert not (release.store / "pending").exists()
    pools = release.values["worker"]["pools"]
    release.upgrade({"worker": {"pools": pools[:1]}})
    eventually(lambda: {it["state"] for it in workers(release)} & {"STOPPED", "LOST"}, WAIT_SECONDS, "a worker to stop")
    assert (release.store / "pending").read_text() == "uploaded late"
    release.upgrade({"worker": {"pools": pools}})


def test_an_application_outlasts_the_restart_of_the_only_master_and_worker(rig):
    with Release(rig, csi=True) as release, Workload(release) as workload:
        for component in ("master", "worker"):
            workload.check()
            replace(release, *release.pods(component))
