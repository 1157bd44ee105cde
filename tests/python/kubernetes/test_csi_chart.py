"""The rendered objects of the CSI driver."""

import json
import re

import pytest
import yaml

from kubernetes.rig import REPOSITORY
from kubernetes.test_chart import pod_specs, render


@pytest.mark.parametrize(
    ("resources", "surges"),
    [
        ({}, True),
        ({"limits": {"memory": "4Gi"}}, True),
        ({"requests": {"cpu": 0}}, True),
        ({"requests": {"cpu": "100m"}}, False),
        ({"limits": {"ephemeral-storage": "1Gi"}}, False),
    ],
)
def test_only_a_mounts_pod_without_requests_starts_beside_the_old_one(resources, surges):
    spec = render({"csi": {"mounts": {"resources": resources}}})["DaemonSet", "goosefs-csi-mounts"]["spec"]
    update = spec["updateStrategy"]["rollingUpdate"]
    assert (bool(update["maxSurge"]), bool(update["maxUnavailable"])) == (surges, not surges)


def test_a_slow_mounts_pod_is_not_killed():
    (container,) = dict(pod_specs(render({})))["goosefs-csi-mounts"]["containers"]
    assert container["livenessProbe"]["timeoutSeconds"] == 60


def test_the_manuals_values_give_probed_pods_and_only_the_controller_is_a_superuser():
    page = (REPOSITORY / "docs/reference/kubernetes-claims.md").read_text()
    objects = render(yaml.safe_load(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1]))
    specs = dict(pod_specs(objects))
    for role in ("plugin", "mounts", "controller"):
        spec = specs[f"goosefs-csi-{role}"]
        driver, *sidecars = spec["containers"]
        ports = {port["name"]: port["containerPort"] for port in driver["ports"]}
        for probe in ("livenessProbe", "readinessProbe"):
            assert f"--health=0.0.0.0:{ports[driver[probe]['httpGet']['port']]}" in driver["args"]
        assert ("goosefs-admin-tls" in json.dumps(spec["volumes"])) == (role == "controller")
        assert "/etc/goosefs" not in json.dumps(sidecars)
    assert "secrets" not in json.dumps(objects["ClusterRole", "csi.goosefs.io-provisioner"])
