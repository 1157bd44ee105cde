"""Dynamic provisioning with the standard external-provisioner, for pods that log in as their service account."""

import json
import re

import pytest
import yaml

from kubernetes import csi_tools
from kubernetes.csi_workload import Pod
from kubernetes.release import TIMEOUT, Release, Site
from kubernetes.rig import NODE, REPOSITORY, WAIT_SECONDS, CommandFailed
from launcher import eventually

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def release(rig):
    provisioner = {"image": csi_tools.image(rig, "csi-provisioner")}
    values = {
        "security": {"serviceAccounts": {"enabled": True}},
        "namespaces": {"data": {"mode": "0755"}},
        "csi": {"controller": {"enabled": True}, "provisioner": provisioner, "maxVolumesPerNode": 1},
    }
    with Release(rig, values, csi=True) as release:
        yield release
        rig.kubectl("delete", "storageclasses", f"--selector=site={release.name}")


class Claim:
    """The manual's StorageClass and claim, with this release's names."""

    def __init__(self, release, name, **parameters):
        blocks = re.findall(
            r"```yaml\n(.*?)```", (REPOSITORY / "docs/reference/kubernetes-claims.md").read_text(), re.DOTALL
        )
        storage_class, claim = yaml.safe_load_all(blocks[1])
        storage_class["metadata"] = {"name": f"{release.name}-{name}", "labels": {"site": release.name}}
        storage_class["provisioner"] = release.driver
        storage_class["parameters"] |= {"path": "/data/volumes", **parameters}
        claim["metadata"] = {"name": name}
        claim["spec"]["storageClassName"] = storage_class["metadata"]["name"]
        release.apply(storage_class, claim)
        release.kubectl("wait", f"pvc/{name}", "--for=jsonpath={.status.phase}=Bound", TIMEOUT)
        self.source = {"persistentVolumeClaim": {"claimName": name}}
        self.volume = "pv/" + release.get("pvc", name)["spec"]["volumeName"]
        self.path = release.get(self.volume)["spec"]["csi"]["volumeAttributes"]["path"]
        self.directory = release.store / self.path.removeprefix("/data/")


def test_pods_share_a_claim_that_other_namespaces_cannot_use(rig, release):
    def used_bytes():
        pods = json.loads(rig.kubectl("get", f"--raw=/api/v1/nodes/{NODE}/proxy/stats/summary"))["pods"]
        reference = {"name": "shared", "namespace": release.namespace}
        return [it.get("usedBytes") for pod in pods for it in pod.get("volume", []) if it.get("pvcRef") == reference]

    claim = Claim(release, "shared")
    with Pod(release, claim.source) as first:
        first.sh("echo data >f; chmod -R 777 .")
        with Pod(release, claim.source) as second:
            assert second.sh("cat f") == "data\n"
            eventually(lambda: 5 in used_bytes(), WAIT_SECONDS, "the volume's statistics")
    with Site(rig) as other:
        other.kubectl("wait", "--for=create", "serviceaccount/default", TIMEOUT)
        with Pod(other, {"csi": {"driver": release.driver, "volumeAttributes": {"path": "/data/volumes"}}}) as pod:
            assert claim.directory.parent.name in pod.sh("ls")
            with pytest.raises(CommandFailed, match="Permission denied"):
                pod.sh(f"cat {claim.directory.parent.name}/data/f")


@pytest.mark.parametrize(("name", "parameters"), [("kept", {}), ("scratch", {"onDelete": "delete"})])
def test_deleting_a_claim_keeps_its_data_by_default(release, name, parameters):
    claim = Claim(release, name, **parameters)
    with Pod(release, claim.source) as pod:
        pod.sh("echo data >f")
    release.kubectl("delete", f"pvc/{name}", TIMEOUT)
    release.kubectl("wait", "--for=delete", claim.volume, TIMEOUT)
    assert claim.directory.parent.exists() == (claim.directory / "f").exists() == (name == "kept")
