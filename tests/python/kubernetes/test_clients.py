"""The recipes of docs/reference/kubernetes-clients.md. The host's Python and Java stand in for users' images."""

import re
import shutil
import sys
from pathlib import Path

import pytest
import yaml

import extras
from kubernetes import packaged
from kubernetes.release import Release, Site
from kubernetes.rig import REPOSITORY, WAIT_SECONDS
from launcher import eventually

pytestmark = pytest.mark.full

PAGE = (REPOSITORY / "docs/reference/kubernetes-clients.md").read_text()
COPY, PYTHON, RELAY, SPARK_POD, SPARK_SETTINGS = re.findall(r"```\w+\n(.*?)```", PAGE, re.DOTALL)
SAMPLE = "a training sample"


@pytest.fixture(scope="module")
def team(rig, packaged_chart):
    """Another Kubernetes namespace than that of the release, with Alice's token."""
    with Release(rig, {"image": packaged.IMAGE}, chart=packaged_chart) as release, Site(rig) as team:
        (release.store / "sample").write_text(SAMPLE)
        team.secret("alice", {"token": release.goosefs("token", "create", "--user", "alice").strip()})
        script = re.sub(r"(-n |get configmap )goosefs", rf"\g<1>{release.name}", COPY)
        rig.run("bash", "-euo", "pipefail", "-c", script.replace("training", team.namespace))
        yield team


@pytest.fixture(scope="module")
def run(rig, team, tmp_path_factory):
    """Runs a pod of the manual to its end, and returns its log. Keywords set fields of its container."""
    rootfs = tmp_path_factory.mktemp("rootfs")
    rootfs.chmod(0o755)
    for name in ("bin", "lib", "lib64"):
        (rootfs / name).symlink_to(f"usr/{name}")
    (rootfs / "tmp").mkdir()
    (rootfs / "tmp").chmod(0o1777)
    (rootfs / "etc").mkdir()
    (rootfs / "etc/passwd").write_text("root:x:0:0::/tmp:/bin/sh\n")
    image = rig.image("application", rootfs)
    java = Path(shutil.which("java")).resolve().parents[1]
    shared = {"/usr", "/etc/alternatives", sys.prefix, sys.base_prefix, java, *Path("/etc").glob("java*")}

    def run(manifest, **fields):
        text = manifest.replace("GOOSEFS_IMAGE", packaged.REFERENCE).replace("YOUR_IMAGE", image)
        pod = yaml.safe_load(text.replace("/lake/", "/data/"))
        pod["spec"]["restartPolicy"] = "Never"
        (container,) = pod["spec"]["containers"]
        container |= fields
        mounts = container.setdefault("volumeMounts", [])
        container.setdefault("env", []).append({"name": "PATH", "value": f"{sys.prefix}/bin:{java}/bin:/usr/bin"})
        for number, path in enumerate(sorted(map(str, shared))):
            pod["spec"]["volumes"].append({"name": f"host-{number}", "hostPath": {"path": path}})
            mounts.append({"name": f"host-{number}", "mountPath": path, "readOnly": True})
        team.apply(pod)
        name = pod["metadata"]["name"]
        ended = eventually(lambda: {team.get("pod", name)["status"]["phase"]} & {"Succeeded", "Failed"}, WAIT_SECONDS)
        log = team.kubectl("logs", name, "--all-containers", check=False)
        assert ended == {"Succeeded"}, log
        return log

    return run


def test_a_pod_takes_the_python_package_from_the_image(run):
    extras.install("fsspec")
    assert SAMPLE in run(PYTHON)


def test_the_official_client_reads_through_a_relay_in_its_pod(run):
    assert SAMPLE in run(RELAY)


def test_spark_takes_the_jar_from_the_image(run):
    extras.install("spark")
    settings = dict(line.split("=", 1) for line in SPARK_SETTINGS.splitlines())
    command = ["env", f"SPARK_USER={settings['spark.kubernetes.driverEnv.SPARK_USER']}", "SPARK_LOCAL_IP=127.0.0.1"]
    command += ["spark-sql", "--master=local[1]", *(f"--conf={key}={value}" for key, value in settings.items())]
    command += ["-e", "SELECT upper(value) FROM text.`gfs:///data/sample`"]
    assert SAMPLE.upper() in run(SPARK_POD, command=command, workingDir="/tmp")
