"""What managed platforms and GitOps tools need from the rendered chart."""

import json
import subprocess

import pytest

from kubernetes.rig import CHART
from kubernetes.test_chart import EVERYTHING, UNSECURED, helm, pod_specs, render


def test_a_copy_of_the_charts_directory_renders_alike(tmp_path):
    subprocess.run(["cp", "-r", CHART, tmp_path], check=True)
    copied = helm(EVERYTHING, "template", chart=tmp_path / CHART.name)
    assert copied.returncode == 0, copied.stderr
    assert copied.stdout == helm(EVERYTHING, "template").stdout


def test_every_pod_selects_linux_and_keeps_its_own_selector():
    selector = {"nodeSelector": {"disk": "nvme"}}
    values = EVERYTHING | {"csi": selector | {"controller": selector | {"enabled": True}}}
    for name, spec in pod_specs(render(values)):
        assert spec["nodeSelector"] == {"kubernetes.io/os": "linux", "disk": "nvme"}, name


@pytest.mark.parametrize(
    ("values", "is_rendered"),
    [
        ({}, True),
        ({"criticalPodsQuota": False}, False),
        ({"csi": {"enabled": False}}, False),
        ({"csi": {"enabled": False}, "master": {"priorityClassName": "system-cluster-critical"}}, True),
    ],
)
def test_critical_pods_get_a_quota(values, is_rendered):
    assert (("ResourceQuota", "goosefs-critical-pods") in render(values)) == is_rendered


def test_the_drivers_pods_take_labels_annotations_and_affinity():
    term = {"matchExpressions": [{"key": "gpu", "operator": "Exists"}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    labels = {"team": "1", "app.kubernetes.io/component": "other"}
    objects = render({"csi": {"podLabels": labels, "podAnnotations": {"note": "a: b"}, "affinity": affinity}})
    for name in ("goosefs-csi-plugin", "goosefs-csi-mounts"):
        spec = objects["DaemonSet", name]["spec"]
        assert spec["template"]["metadata"]["labels"] == spec["selector"]["matchLabels"] | {"team": "1"}
        assert spec["template"]["metadata"]["annotations"]["note"] == "a: b"
        assert spec["template"]["spec"]["affinity"] == affinity


@pytest.mark.parametrize("context", [None, dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"])])
def test_the_platform_can_assign_the_ids_of_pods_without_host_directories(context):
    specs = dict(pod_specs(render({"podSecurityContext": context, "gateway": {"enabled": True}})))
    for name, spec in specs.items():
        assert ("runAsUser" in spec["securityContext"]) == ("hostPath" in json.dumps(spec)), name
    assert specs["goosefs-worker-default"]["initContainers"][0]["command"] == ["/bin/chown", "10001:10001"]


def test_the_workers_directories_belong_to_the_configured_ids():
    specs = dict(pod_specs(render({"podSecurityContext": {"runAsUser": 1_000_680_000, "runAsGroup": 0}})))
    assert specs["goosefs-worker-default"]["initContainers"][0]["command"] == ["/bin/chown", "1000680000:0"]


def test_a_job_with_another_pod_has_another_name():
    def jobs(values):
        return {name for kind, name in render(EVERYTHING | {"fullnameOverride": "g" * 36} | values) if kind == "Job"}

    before = jobs({})
    assert len(before) == 2 and max(map(len, before)) <= 63
    assert not before & jobs({"image": {"tag": "next"}})
    assert len(before & jobs({"namespaces": {"lake": {"uri": "s3://lake", "load": ["/"]}}})) == 1


@pytest.mark.parametrize(("values", "names"), [({}, []), (EVERYTHING, [["keys"]])])
def test_the_manager_may_read_only_the_stores_secrets(values, names):
    rules = render(values)["Role", "goosefs-namespaces"]["rules"]
    assert [rule["resourceNames"] for rule in rules if "secrets" in rule["resources"]] == names


@pytest.mark.parametrize(("values", "peer"), [({}, {"namespaceSelector": {}}), (UNSECURED, {"podSelector": {}})])
def test_other_namespaces_are_admitted_only_with_security(values, peer):
    policies = [it for (kind, _), it in render(values).items() if kind == "NetworkPolicy"]
    peers = {rule["ports"][0]["port"]: rule["from"][1:] for it in policies for rule in it["spec"]["ingress"]}
    assert [peers[port] for port in (9200, 9203, 9202, 9212)] == [[peer], [peer], [], []]
