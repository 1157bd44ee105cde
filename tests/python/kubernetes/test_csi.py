"""The CSI driver under a real kubelet. ../fuse/test_csi.py has the cases that need none."""

import json
import re

import pytest

from kubernetes.csi_workload import FS_GROUP, Pod, Workload, inline
from kubernetes.release import TIMEOUT
from kubernetes.rig import NODE, REPOSITORY, WAIT_SECONDS, CommandFailed
from launcher import eventually

pytestmark = pytest.mark.full


@pytest.fixture(scope="module", autouse=True)
def users(release):
    for user in ("alice", "bob"):
        release.token_secret(user, user)
    with Pod(release, inline(release, "alice")) as pod:
        pod.sh("chmod 755 .; mkdir train checkpoints; echo sample >train/f; mkdir -m 700 private; echo x >private/f")


@pytest.fixture(autouse=True)
def nothing_is_left(rig, release):
    yield
    eventually(lambda: not rig.run("ls", f"/run/goosefs-csi/{release.driver}"), WAIT_SECONDS, "all volumes to go")


def example(release, number):
    """Returns a manifest of the manual, with this release's names."""
    text = re.findall(
        r"```yaml\n(.*?)```", (REPOSITORY / "docs/reference/kubernetes-volumes.md").read_text(), re.DOTALL
    )[number]
    text = re.sub(r"namespace: \w+", f"namespace: {release.namespace}", text)
    return text.replace("csi.goosefs.io", release.driver).replace("busybox", "localhost/busybox:test")


def delete(release, *components):
    release.kubectl("delete", "pods", *(pod for name in components for pod in release.pods(name)), TIMEOUT)
    release.wait_ready()


def test_the_manuals_inline_volume(release):
    release.kubectl("apply", "-f-", stdin=example(release, 0))
    release.kubectl("wait", "pod/reader", "--for=jsonpath={.status.phase}=Succeeded", TIMEOUT)
    assert re.search(r" 1000 +7 .* f$", release.kubectl("logs", "reader"))
    release.kubectl("delete", "pod/reader", TIMEOUT)


def test_pods_share_the_manuals_static_volume_and_its_deletion_keeps_the_data(release):
    release.kubectl("apply", "-f-", stdin=example(release, 1))
    claim = {"persistentVolumeClaim": {"claimName": "checkpoints"}}
    with Pod(release, claim) as first, Pod(release, claim, subPath="run") as second:
        second.sh("mkdir step; echo one >step/f")
        assert first.sh("echo two >>run/step/f; stat -c %u:%g run/step/f") == f"1000:{FS_GROUP}\n"
        assert second.sh("cat step/f") == "one\ntwo\n"
    release.kubectl("delete", "-f-", TIMEOUT, stdin=example(release, 1))
    assert (release.store / "checkpoints/run/step/f").read_text() == "one\ntwo\n"
    status = json.loads(release.goosefs("fs", "stat", "--json", "/data/checkpoints/run/step/f"))
    assert status["owner"] == "alice" and status["group"] != str(FS_GROUP)


def test_a_pod_reaches_only_the_path_and_user_of_its_volume(release):
    with (
        Pod(release, inline(release, "alice", "/data/train")) as alice,
        Pod(release, inline(release, "alice", read_only=True)) as reader,
        Pod(release, inline(release, "bob")) as bob,
    ):
        assert bob.sh("cat train/f") == reader.sh("cat train/f") == "sample\n"
        for pod, script, error in [
            (alice, "cat ../private/f", "No such file"),
            (alice, "ln -s /data/private link; cat link/f", "No such file"),
            (reader, "touch new", "Read-only"),
            (bob, "cat private/f", "Permission denied"),
            (bob, "touch new", "Permission denied"),
        ]:
            with pytest.raises(CommandFailed, match=error):
                pod.sh(script)
        alice.sh("rm link")


def test_a_pod_with_a_refused_volume_shows_the_cause_and_can_be_deleted(release):
    """Compare mountpoint-s3-csi-driver issue 309, where such a pod could not be deleted."""
    release.secret("claimed", {"user": "admin"})
    anonymous = {"csi": {"driver": release.driver, "volumeAttributes": {"path": "/data"}}}
    for volume, cause in [
        (anonymous, "must name a Secret"),
        (inline(release, "claimed"), "credential is missing"),
        (inline(release, "bob", user="alice"), "is not supported"),
        (inline(release, "bob", mountOptions="goosefs.security.login.username=alice"), "is not allowed"),
        (inline(release, "bob", "/data/missing"), "does not exist"),
    ]:
        with Pod(release, volume) as pod:
            pod.wait_for_event(cause)


def test_a_pod_reads_the_nodes_worker_by_short_circuit(release):
    with Pod(release, inline(release, "alice", mountOptions="direct_io")) as pod:
        pod.sh("head -c 8000000 /dev/urandom >large; while true; do dd if=large; done >/dev/null 2>&1 &")
        [mounts] = release.pods("csi-mounts")

        def holds_a_block():
            return "/blocks/" in release.exec(mounts, "sh", "-c", "ls -l /proc/*/fd 2>/dev/null", check=False)

        eventually(holds_a_block, 60, "the daemon to open a block file")


def test_a_changed_secret_reaches_a_running_pod(release):
    release.token_secret("changing", "bob")
    with Pod(release, inline(release, "changing")) as pod:
        assert "Permission denied" in pod.sh("cat private/f 2>&1 || true")
        release.token_secret("changing", "alice")
        eventually(lambda: pod.sh("sleep 1; cat private/f || true") == "x\n", WAIT_SECONDS, "the new token")


def test_a_pod_sees_no_error_while_the_driver_is_killed_deleted_and_upgraded(rig, release):
    """Compare juicefs-csi-driver issue 1640, where replacing a killed mount pod broke its mounts."""
    image = release.values["image"]
    rig.tag(f"{image['repository']}:{image['tag']}", f"{image['repository']}:{release.name}")
    with Workload(release) as workload:
        for disrupt in [
            lambda: workload.kill("daemon"),
            lambda: workload.kill("supervisor"),
            lambda: delete(release, "csi-mounts"),
            lambda: delete(release, "csi-plugin"),
            lambda: delete(release, "csi-plugin", "csi-mounts"),
            lambda: release.upgrade({"image": {"tag": release.name}}),
        ]:
            workload.check()
            disrupt()


def test_an_upgrade_with_a_bad_setting_leaves_the_old_daemons_serving(release):
    with Workload(release) as workload:
        workload.check()
        [old] = release.pods("csi-mounts")
        release.upgrade({"csi": {"mounts": {"memoryBudget": "1MB"}}}, wait=False)
        [new] = eventually(lambda: set(release.pods("csi-mounts")) - {old}, WAIT_SECONDS)
        release.wait_for_log(new, "goosefs.fuse.memory.budget")
        workload.check()
        release.upgrade({"csi": {"mounts": {"memoryBudget": "256MB"}}})
        assert old in release.pods("csi-mounts")


def test_a_drain_spares_the_driver_and_a_stopping_pod_can_save_its_work(rig, release):
    """Compare mountpoint-s3-csi-driver issue 607, where a drain ended mounts before their users."""
    selector = f"--pod-selector=app.kubernetes.io/instance={release.name}"
    plan = rig.kubectl("drain", NODE, "--dry-run=client", "--ignore-daemonsets", "--delete-emptydir-data", selector)
    assert release.master(0) in plan and "-csi-" not in plan
    script = "trap 'echo saved >last; exit' TERM; echo ready; sleep 86400 & wait"
    with Pod(release, inline(release, "alice"), script) as pod:
        release.wait_for_log(pod.name, "ready")
    assert (release.store / "last").read_text() == "saved\n"
