"""An upgrade from the chart of an earlier release. Both charts run the image under test."""

import subprocess

import pytest

from kubernetes.csi_workload import Workload
from kubernetes.release import TIMEOUT, Release
from kubernetes.rig import CHART, REPOSITORY

pytestmark = pytest.mark.full

COMMITS = {"0.3.0": "256f532342de", "0.4.0": "821c63cc6967", "0.5.0": "260d8260ca49", "0.7.0": "b954a460d20d"}


@pytest.fixture
def old_chart(tmp_path, version):
    # That chart links to a file outside its directory.
    archived = subprocess.run(["git", "archive", COMMITS[version], "packaging"], cwd=REPOSITORY, capture_output=True)
    if archived.returncode:
        pytest.skip(f"this clone lacks release {version}")
    subprocess.run(["tar", "-x", "-C", tmp_path], input=archived.stdout, check=True)
    return tmp_path / CHART.relative_to(REPOSITORY)


@pytest.mark.parametrize("version", COMMITS)
def test_a_running_pod_and_the_metadata_survive_an_upgrade_from_the_released_chart(rig, old_chart, version):
    values = {"namespaces": {"data": {"mode": "0755"}}}
    with Release(rig, values, csi=True, chart=old_chart) as release, Workload(release) as workload:
        workload.check()
        key = release.get("secret", f"{release.name}-cluster-key")["data"]
        mounts = release.pods("csi-mounts")
        before = release.permissions("/data")
        assert before[:2] == ["drwxr-xr-x", "alice"]

        # A new release has a new tag. Without one, a pod whose template is unchanged would not be replaced.
        rig.tag(rig.goosefs_image(), "localhost/goosefs:next")
        release.chart = CHART
        release.upgrade({"image": {"tag": "next"}})
        release.kubectl("wait", "--for=delete", "pod", *mounts, TIMEOUT)
        workload.check()
        assert release.get("secret", f"{release.name}-cluster-key")["data"] == key
        assert release.permissions("/data") == before

        del release.values["namespaces"]["data"]["mode"]
        release.upgrade()
        if version == "0.3.0":
            assert release.permissions("/data") == before, "the old chart recorded no earlier mode"
        else:
            assert release.permissions("/data")[0] == "drwxr-x---"
        release.upgrade({"namespaces": {"data": {"mode": "0700"}}})
        assert release.permissions("/data")[0] == "drwx------"
