"""The chart's default values, and the commands of docs/operate/kubernetes.md over MinIO."""

import hashlib
import re

import pytest
import yaml

from kubernetes import csi_tools, minio
from kubernetes.release import Site
from kubernetes.rig import CHART, REPOSITORY
from stores.s3 import ACCESS_KEY, SECRET_KEY

pytestmark = pytest.mark.full

SAMPLE = "a training sample"


@pytest.fixture(scope="module", autouse=True)
def default_images(rig):
    """Gives the local images the names that the chart and the manual use."""
    chart, values = (yaml.safe_load((CHART / name).read_text()) for name in ("Chart.yaml", "values.yaml"))
    rig.tag(rig.goosefs_image(), f"{values['image']['repository']}:{chart['appVersion']}")
    rig.tag(csi_tools.values(rig)["registrar"]["image"], values["csi"]["registrar"]["image"])
    rig.tag("localhost/busybox:test", "docker.io/library/busybox:1.37")


@pytest.fixture
def bucket(rig, tmp_path):
    with minio.serving(rig, tmp_path):
        minio.create_bucket(rig, "lake", {"datasets/train/sample": SAMPLE})
        yield "lake"


def test_default_values_give_a_working_cluster(rig):
    with Site(rig) as site:
        site.helm("install", CHART, "--wait")
        output = site.helm("test", "--logs")
        assert "cold read: ok" in output and "warm read: ok" in output
        site.goosefs("fsadmin", "doctor")
        site.wait_for_voters(3)


def test_the_commands_of_the_manual(rig, bucket, tmp_path):
    page = (REPOSITORY / "docs/operate/kubernetes.md").read_text()
    keys, *blocks = re.findall(r"```(?:sh|properties)\n(.*?)```", page, re.DOTALL)
    install, train, upgrade, recover, uninstall, discard = blocks
    (tmp_path / "lake.keys").write_text(keys.replace("ACCESS_KEY", ACCESS_KEY).replace("SECRET_KEY", SECRET_KEY))
    (tmp_path / "packaging").symlink_to(REPOSITORY / "packaging")

    def run(block):
        variables = ["IMAGE=localhost/goosefs", f"BUCKET={bucket}", f"ENDPOINT={minio.ENDPOINT}"]
        return rig.run("env", f"--chdir={tmp_path}", *variables, "bash", "-euo", "pipefail", "-c", block)

    with Site(rig, "goosefs") as site:
        assert "warm read: ok" in run(install)
        assert f"{hashlib.sha256(SAMPLE.encode()).hexdigest()}  /data/train/sample" in run(train)
        assert SECRET_KEY not in site.kubectl("get", "all,configmaps", "--output=yaml")
        # The bucket does not store owners, so this one exists only in the metadata.
        site.goosefs("fs", "chown", "bob", "/lake/train/sample")
        backup = re.search(r"s3://\S+\.bak", run(upgrade))[0]

        site.scale_masters(1)
        for ordinal in (1, 2):
            site.empty_volume(ordinal)
        site.scale_masters(3)
        run(recover)
        site.wait_for_voters(3)
        assert " bob " in site.goosefs("fs", "ls", "/lake/train")

        site.uninstall()
        site.delete_claims()
        site.helm("install", CHART, f"--values={tmp_path}/values.yaml", f"--set=master.restoreFrom={backup}", "--wait")
        site.wait_for_voters(3)
        assert " bob " in site.goosefs("fs", "ls", "/lake/train")
        assert site.goosefs("fs", "cat", "/lake/train/sample") == SAMPLE

        run(uninstall)
        assert len(site.get("pvc")["items"]) == 3
        run(discard)
        assert site.kubectl("get", "pvc,secrets", "--output=name").split() == ["secret/lake-keys"]
