"""Pods that log in with the tokens of a real API server, as docs/reference/oidc.md describes."""

import json
import re

import pytest

from kubernetes.csi_workload import Pod, inline
from kubernetes.release import TIMEOUT, Release
from kubernetes.rig import REPOSITORY, CommandFailed

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def release(rig):
    with Release(rig, {"security": {"serviceAccounts": {"enabled": True}}}, csi=True) as release:
        release.goosefs("fs", "chown", f"alice:k8s_{release.namespace}", "/data")
        release.goosefs("fs", "chmod", "770", "/data")
        yield release


def test_a_volume_without_a_secret_acts_as_the_pods_service_account(release):
    release.token_secret("alice", "alice")
    own = {"csi": {"driver": release.driver, "volumeAttributes": {"path": "/data"}}}
    for volume, user in [(own, f"k8s_{release.namespace}_default"), (inline(release, "alice"), "alice")]:
        with Pod(release, volume) as pod:
            assert pod.sh(f"echo text >{user}; cat {user}") == "text\n"
        assert json.loads(release.goosefs("fs", "stat", "--json", f"/data/{user}"))["owner"] == user


def test_the_manuals_pod_logs_in_with_a_projected_token(rig, release):
    text = re.search(r"```yaml\n(apiVersion.*?)```", (REPOSITORY / "docs/reference/oidc.md").read_text(), re.DOTALL)[1]
    text = text.replace("name: goosefs-", f"name: {release.name}-").replace("IMAGE", rig.goosefs_image())
    release.kubectl("apply", "-f-", stdin=text)
    release.kubectl("wait", "pod/whoami", "--for=jsonpath={.status.phase}=Succeeded", TIMEOUT)
    assert re.search(rf"k8s_{release.namespace}_default\n.*\nsuperuser +false", release.kubectl("logs", "whoami"))


def test_other_namespaces_and_audiences_are_refused(rig, release):
    for flags, cause in [
        (["--namespace=default", "--audience=goosefs"], "may not"),
        ([f"--namespace={release.namespace}"], "with the audience"),
    ]:
        token = rig.kubectl("create", "token", "default", *flags).strip()
        with pytest.raises(CommandFailed, match=cause):
            release.goosefs("fs", "ls", "/data", f"-Dgoosefs.security.token={token}")
