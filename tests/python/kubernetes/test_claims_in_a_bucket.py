"""The values of docs/reference/kubernetes-claims.md over MinIO, which stores neither owners nor grants."""

import re
import sys

import pytest
import yaml

from kubernetes import csi_tools, minio
from kubernetes.csi_workload import FS_GROUP, UID, Pod
from kubernetes.release import Release, merged
from kubernetes.rig import REPOSITORY, CommandFailed
from kubernetes.test_claims import Claim
from kubernetes.test_namespaces import s3_attributes
from stores.s3 import ACCESS_KEY, SECRET_KEY

pytestmark = pytest.mark.full


class WithKeys(Release):
    def prepare(self):
        super().prepare()
        self.secret("lake-keys", {"s3a.accessKeyId": ACCESS_KEY, "s3a.secretKey": SECRET_KEY})


@pytest.fixture(scope="module")
def release(rig, tmp_path_factory):
    page = (REPOSITORY / "docs/reference/kubernetes-claims.md").read_text()
    values = yaml.safe_load(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])
    local = {
        "csi": {"provisioner": {"image": csi_tools.image(rig, "csi-provisioner")}},
        "namespaces": {"volumes": {"attributes": s3_attributes(minio.ENDPOINT)}},
    }
    with minio.serving(rig, tmp_path_factory.mktemp("claims")):
        minio.create_bucket(rig, "bucket", {})
        with WithKeys(rig, merged(values, local), csi=True) as release:
            yield release
            rig.kubectl("delete", "storageclasses", f"--selector=site={release.name}")


def delete_keys(rig, prefix):
    program = f"""
from stores.s3 import s3_client
client = s3_client({minio.ENDPOINT!r})
for entry in client.list_objects_v2(Bucket="bucket", Prefix={prefix!r})["Contents"]:
    client.delete_object(Bucket="bucket", Key=entry["Key"])
"""
    rig.run("env", "PYTHONPATH=tests/python", "AWS_EC2_METADATA_DISABLED=true", sys.executable, "-c", program)


def grant(release, claim):
    group = f"k8s_{release.namespace}"
    release.goosefs("fs", "grant", f"{group}_default:{group}", claim.path.removesuffix("/data"))


def test_other_users_cannot_find_a_claim_whose_grant_is_lost(rig, release):
    claim = Claim(release, "lost", path="/volumes")
    with Pod(release, claim.source) as pod:
        pod.sh("echo data >f")
    release.goosefs("ns", "delete", "volumes")
    release.upgrade()
    token = rig.kubectl("create", "token", "default", "--namespace=default", "--audience=goosefs").strip()
    with pytest.raises(CommandFailed, match="may not read"):
        release.goosefs("fs", "ls", "/volumes", f"-Dgoosefs.security.token={token}")

    grant(release, claim)
    with pytest.raises(CommandFailed, match="may not execute"):
        release.goosefs("fs", "cat", f"{claim.path}/f", f"-Dgoosefs.security.token={token}")
    with Pod(release, claim.source) as pod:
        assert pod.sh("echo more >>f; cat f") == "data\nmore\n"


def test_the_manual_repairs_a_claim_whose_keys_were_deleted(rig, release):
    claim = Claim(release, "emptied", path="/volumes")
    with Pod(release, claim.source) as pod:
        pod.sh("echo old >f")
        delete_keys(rig, claim.path.removeprefix("/").removesuffix("data"))
        release.goosefs("fs", "rm", "-R", "--goosefsOnly", claim.path)
        release.goosefs("fs", "mkdir", claim.path)
        grant(release, claim)
        assert pod.sh("cd /volume; echo new >g; cat *") == "new\n"


def test_chown_succeeds_and_only_a_mount_option_changes_the_shown_owner(release):
    claim = Claim(release, "owned", path="/volumes")
    chown = f"touch f; chown -R {UID}:{FS_GROUP} ."
    with Pod(release, claim.source) as pod:
        assert pod.sh(f"{chown}; stat -c %u:%g f") == f"0:{FS_GROUP}\n"
    release.kubectl("patch", claim.volume, "--patch", f"spec: {{mountOptions: [uid={UID}]}}")
    with Pod(release, claim.source) as pod:
        assert pod.sh(f"{chown}; stat -c %u:%g f") == f"{UID}:{FS_GROUP}\n"
