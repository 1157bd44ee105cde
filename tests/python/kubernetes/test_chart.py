"""Lints and renders the chart, without a cluster."""

import json
import os
import re
import subprocess

import pytest
import yaml

from kubernetes.rig import CHART, REPOSITORY
from prerequisites import prepare
from stores.s3 import clean_environment

SCHEDULING = {
    "nodeSelector": {"disk": "nvme"},
    "tolerations": [{"operator": "Exists"}],
    "podLabels": {"team": "1"},
    "podAnnotations": {"note": "a: b"},
    "env": [{"name": "RUST_LOG", "value": "info"}],
}
TIERS = [{"medium": "MEM", "quota": "1GB"}, {"medium": "HDD", "quota": "2TB", "paths": ["/mnt/a", "/mnt/b/"]}]
EVERYTHING = {
    "image": {"pullSecrets": ["registry"]},
    "security": {"serviceAccounts": {"enabled": True, "audience": "lake"}},
    "properties": {"goosefs.master.journal.checkpoint.period.entries": 5_000_000},
    "rootStore": {"uri": "s3://root/", "secretName": "keys", "attributes": {"goosefs.underfs.s3.region": "r"}},
    "namespaces": {"My_Lake": {"uri": "s3://lake/", "secretName": "keys", "secretKeys": {"s3a.secretKey": "KEY"}}},
    "storeVolumes": {"nas": {"persistentVolumeClaim": {"claimName": "nas"}}},
    "master": SCHEDULING | {"replicas": 5, "storage": {"className": "ssd"}},
    "worker": SCHEDULING | {"pools": [{"name": "small"}, {"name": "large", "tiers": TIERS, "maxUnavailable": "5%"}]},
    "gateway": SCHEDULING | {"enabled": True},
    "jobs": SCHEDULING,
    "monitoring": {"podMonitors": True, "alerts": True, "labels": {"release": "prometheus"}},
}
UNSECURED = EVERYTHING | {"security": {"enabled": False}, "csi": {"enabled": False}}
each_configuration = pytest.mark.parametrize("values", [{}, EVERYTHING, UNSECURED], ids=["default", "all", "unsecured"])


def helm(values, *arguments, chart=CHART):
    program = prepare("helm")
    command = [program, *arguments, chart, "--values=-", "--kube-version=1.34.0", f"--kubeconfig={os.devnull}"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)


def render(values, namespace="storage", chart=CHART):
    """Returns the objects by kind and name."""
    done = helm(values, "template", "goosefs", f"--namespace={namespace}", chart=chart)
    assert done.returncode == 0, done.stderr
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(done.stdout) if it}


def pod_specs(objects):
    for (_, name), it in objects.items():
        spec = it.get("spec", {})
        for wrapper in ("jobTemplate", "template"):
            spec = spec[wrapper]["spec"] if wrapper in spec else spec
        if "containers" in spec:
            yield name, spec


@pytest.fixture(scope="module")
def everything():
    return render(EVERYTHING)


@each_configuration
def test_the_chart_passes_helm_lint(values):
    done = helm(values, "lint", "--strict")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.full
@each_configuration
def test_the_api_server_accepts_every_object(rig, values):
    objects = [it for it in render(values, "default").values() if "coreos" not in it["apiVersion"]]
    output = rig.kubectl("apply", "--dry-run=server", "--validate=strict", "-f", "-", stdin=yaml.dump_all(objects))
    assert len(output.splitlines()) == len(objects)


def test_the_chart_has_the_version_of_the_binary():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    version = re.search(r'^version = "(.*)"', (REPOSITORY / "Cargo.toml").read_text(), re.MULTILINE)[1]
    assert chart["version"] == chart["appVersion"] == version


def test_rendering_is_repeatable_and_holds_no_secret(everything):
    assert render(EVERYTHING) == everything
    assert "Secret" not in {kind for kind, _ in everything}


def test_every_object_is_in_the_namespace_of_the_release(everything):
    outside = [kind for (kind, _), it in everything.items() if it["metadata"].get("namespace") != "storage"]
    assert outside == ["ClusterRole", "ClusterRoleBinding", "CSIDriver"]


def test_only_masters_and_controllers_get_privileged_credentials(everything):
    def holders(secret):
        return {name for name, spec in pod_specs(everything) if secret in json.dumps(spec.get("volumes"))}

    assert holders("goosefs-cluster-key") == {"goosefs-master"}
    assert holders("goosefs-admin-tls") == {"goosefs-master", "goosefs-namespaces", "goosefs-nodes", "goosefs-test"}
    assert all(rule["resourceNames"] for (kind, _), it in everything.items() if kind == "Role" for rule in it["rules"])


def test_every_pod_gets_the_pull_secrets_tolerations_and_resources(everything):
    specs = dict(pod_specs(everything))
    assert len(specs) == 12
    for name, spec in specs.items():
        assert spec["imagePullSecrets"] == [{"name": "registry"}] and spec["tolerations"], name
        for container in spec["containers"] + spec.get("initContainers", []):
            assert container["resources"] and container["securityContext"]["readOnlyRootFilesystem"], name


def test_a_setting_restarts_only_the_pods_that_read_it():
    before, after = render({}), render({"worker": {"properties": {"goosefs.worker.read.cache.second.use": True}}})
    changed = {key for key in before if before[key] != after[key]}
    assert changed == {("ConfigMap", "goosefs-worker-default"), ("DaemonSet", "goosefs-worker-default")}


def test_a_new_version_changes_no_immutable_field(everything):
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["version"]
    for (kind, name), it in everything.items():
        immutable = [it.get("spec", {}).get(field) for field in ("selector", "volumeClaimTemplates")]
        assert version not in json.dumps(immutable), name
        if kind == "Job":
            assert "before-hook-creation" in it["metadata"]["annotations"]["helm.sh/hook-delete-policy"]


def test_the_binary_understands_every_site_file(everything, tmp_path):
    shown = {}
    others = {"goosefs-installed", "goosefs-namespaces"}
    for name in {name for kind, name in everything if kind == "ConfigMap"} - others:
        (tmp_path / name).write_text(everything["ConfigMap", name]["data"]["goosefs-site.properties"])
        environment = clean_environment() | {"GOOSEFS_CONFIG_FILE": str(tmp_path / name)}
        done = subprocess.run([os.environ["GOOSEFS_BIN"], "getConf"], env=environment, capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (0, ""), name
        shown[name] = done.stdout
    assert "checkpoint.period.entries=5000000\n" in shown["goosefs-master"]
    assert "level1.dirs.path=/cache/hdd-mnt-a,/cache/hdd-mnt-b\n" in shown["goosefs-worker-large"]
    assert "tieredstore.levels=1\n" in shown["goosefs-worker-small"]


def test_pods_log_in_only_on_request_and_with_the_masters_audience(everything):
    assert not re.search("oidc|tokenRequests", json.dumps(list(render({}).values())))
    assert [it["audience"] for it in everything["CSIDriver", "csi.goosefs.io"]["spec"]["tokenRequests"]] == ["lake"]
    assert "oidc.k8s.audience=lake\n" in everything["ConfigMap", "goosefs-master"]["data"]["goosefs-site.properties"]


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, "admin,ann"),
        ({"properties": {"goosefs.security.superusers": "bob"}}, "admin,ann,bob"),
        ({"master": {"properties": {"goosefs.security.superusers": "bob,admin"}}}, "admin,ann,bob"),
    ],
)
def test_a_property_adds_to_the_charts_superusers(values, expected):
    site = render(values | {"security": {"superusers": ["ann"]}})["ConfigMap", "goosefs-master"]["data"]
    assert f"goosefs.security.superusers={expected}" in site["goosefs-site.properties"].splitlines()


def test_the_alerts_are_the_shipped_ones(everything):
    shipped = yaml.safe_load((REPOSITORY / "packaging/monitoring/alerts.yml").read_text())
    assert everything["PrometheusRule", "goosefs-alerts"]["spec"] == shipped


def test_empty_lists_of_peers_admit_only_the_release():
    objects = render(UNSECURED | {"networkPolicy": {"clients": [], "gatewayClients": [], "monitors": []}})
    rules = [rule for (kind, _), it in objects.items() if kind == "NetworkPolicy" for rule in it["spec"]["ingress"]]
    assert sorted(rule["ports"][0]["port"] for rule in rules) == [9200, 9201, 9202, 9203, 9204, 9211, 9212]
    for rule in rules:
        (peer,) = rule["from"]
        assert peer["podSelector"]["matchLabels"]["app.kubernetes.io/instance"] == "goosefs"


@pytest.mark.parametrize(
    ("values", "cause"),
    [
        ({"master": {"replicas": 2}}, "replicas"),
        ({"worker": {"teirs": []}}, "teirs"),
        ({"worker": {"tiers": [{"medium": "SSD", "quota": "10Gi"}]}}, "quota"),
        ({"worker": {"pools": [{"name": "a"}, {"name": "a"}]}}, "two pools named a"),
        ({"namespaces": {"lake": {"uri": "s3://lake", "mode": 0o750}}}, "mode"),
        ({"namespaces": {"lake": {"uri": "/tmp/not-shared"}}}, "uri"),
        ({"namespaces": {"lake": {"uri": "s3://lake", "load": ["../other"]}}}, "load"),
        ({"nodes": {"drainTaints": ["spot=true:NoSchedule"]}}, "drainTaints"),
        ({"nodes": {"drainTaints": [""]}}, "drainTaints"),
        ({"storeVolumes": {"root": {"emptyDir": {}}}}, "storeVolumes.root"),
        ({"master": {"properties": {"goosefs.master.journal.folder": "/tmp/journal"}}}, "journal.folder"),
        ({"properties": {"goosefs.a": "1\ngoosefs.security.tls.mode=off"}}, "goosefs.a"),
    ],
)
def test_bad_values_are_refused_by_name(values, cause):
    done = helm(values, "template", "goosefs")
    assert done.returncode != 0 and cause in done.stderr
