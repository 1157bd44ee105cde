"""All cases of csi-sanity. It skips those of capabilities that the driver does not announce."""

import contextlib
import json
import re
import subprocess

import pytest

from fuse.conftest import needs_root
from fuse.csi_node import Node
from fuse.mount import why_unavailable
from kubernetes import csi_tools
from security.clusters import SecuredCluster

pytestmark = [pytest.mark.full, needs_root]
PARAMETERS = {"path": "/volumes", "csi.storage.k8s.io/pvc/namespace": "ml", "csi.storage.k8s.io/pvc/name": "claim"}
APPLICABLE_CASES = 31


@pytest.mark.parametrize("on_delete", ["retain", "delete"])
def test_csi_sanity(tmp_path, on_delete):
    if reason := why_unavailable():
        pytest.skip(reason)
    program = csi_tools.program("csi-sanity")
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(SecuredCluster(tmp_path))).start()
        node = stack.enter_context(contextlib.closing(Node(cluster.binary, cluster.admin.site.path)))
        node.start("plugin", "mounts", "controller")
        secrets = {"NodePublishVolumeSecret": {"token": cluster.token("k8s_ml_default").read_text()}}
        (node.home / "secrets").write_text(json.dumps(secrets))
        (node.home / "testvolumeparameters").write_text(json.dumps(PARAMETERS | {"onDelete": on_delete}))
        flags = [
            f"--csi.{name}={node.home / name}" for name in ("mountdir", "stagingdir", "secrets", "testvolumeparameters")
        ]
        flags += [
            f"--csi.endpoint=unix://{node.endpoint}",
            f"--csi.controllerendpoint=unix://{node.controller_endpoint}",
        ]
        done = subprocess.run([program, *flags, "--ginkgo.no-color"], capture_output=True, text=True, timeout=600)
        assert done.returncode == 0, done.stdout + done.stderr
        assert int(re.search(r"(\d+) Passed \| 0 Failed", done.stdout)[1]) >= APPLICABLE_CASES
        assert node.mount_points() == []
        assert bool(cluster.cli("fs", "ls", "/volumes").strip()) == (on_delete == "retain")
