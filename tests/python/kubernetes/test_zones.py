"""Runs the rendered commands that give a pod its node's zone, against a mock of the API server."""

import http.server
import json
import os
import shutil
import ssl
import subprocess
import threading
from pathlib import Path

import pytest

from kubernetes.test_chart import EVERYTHING, pod_specs, render
from security.credentials import Authority
from stores.s3 import clean_environment

PODS = ["goosefs-worker-small", "goosefs-gateway", "goosefs-csi-mounts"]
NODES = {
    "labelled": {"metadata": {"labels": {"topology.kubernetes.io/zone": "eu-west-1b"}}},
    "plain": {"metadata": {}},
    "new": {"spec": {"taints": [{"key": "node.cloudprovider.kubernetes.io/uninitialized"}]}},
}


class Nodes(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        node = NODES.get(self.path.removeprefix("/api/v1/nodes/"))
        is_allowed = node and self.headers["Authorization"] == "Bearer test-token"
        body = json.dumps(node if is_allowed else {"message": "nodes is forbidden"}).encode()
        self.send_response(200 if is_allowed else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def objects():
    return render(EVERYTHING | {"zones": {"fromNodes": True}})


@pytest.fixture
def in_pod(tmp_path):
    """Runs a command in a mount namespace whose /run has the pod's volumes. `goosefs` there prints its zone."""
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        pytest.skip("needs root")
    authority = Authority(os.environ["GOOSEFS_BIN"], tmp_path / "tls").init()
    account = tmp_path / "run/secrets/kubernetes.io/serviceaccount"
    account.mkdir(parents=True)
    (tmp_path / "run/goosefs/zone").mkdir(parents=True)
    shutil.copy(authority / "ca.pem", account / "ca.crt")
    (account / "token").write_text("test-token")
    (account / "namespace").write_text("storage")
    (tmp_path / "goosefs").write_text('#!/bin/sh\necho "${GOOSEFS_ZONE-none} $1"\n')
    (tmp_path / "goosefs").chmod(0o755)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority / "master.pem")
    with http.server.HTTPServer(("127.0.0.1", 0), Nodes) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        environment = clean_environment() | {
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(server.server_port),
            "PATH": f"{tmp_path}:{os.environ['PATH']}",
        }
        enter = ["unshare", "--mount", "sh", "-c", 'mount -n --bind "$0" /var/run && exec "$@"', tmp_path / "run"]
        yield lambda command: subprocess.run([*enter, *command], env=environment, capture_output=True, text=True)
        server.shutdown()


def lookup_command(pod, node):
    arguments = pod["initContainers"][-1]["args"]
    return [Path(os.environ["GOOSEFS_BIN"]), *(word.replace("$(NODE_NAME)", node) for word in arguments)]


@pytest.mark.parametrize(("node", "zone"), [("labelled", "eu-west-1b"), ("plain", "none")])
def test_pods_start_in_the_zone_of_their_node(objects, in_pod, node, zone):
    for name, role in zip(PODS, ["worker", "proxy", "csi"], strict=True):
        pod = dict(pod_specs(objects))[name]
        lookup = in_pod(lookup_command(pod, node))
        assert lookup.returncode == 0, lookup.stderr
        [main] = pod["containers"]
        assert in_pod(main["command"] + main.get("args", [])).stdout == f"{zone} {role}\n"


@pytest.mark.parametrize(("node", "cause"), [("new", "has not labelled the node new"), ("other", "is forbidden")])
def test_a_pod_waits_while_its_zone_is_unknown(objects, in_pod, node, cause):
    lookup = in_pod(lookup_command(dict(pod_specs(objects))[PODS[0]], node))
    assert lookup.returncode == 1 and cause in lookup.stderr


def test_only_the_init_containers_may_get_nodes(objects):
    name = "storage:goosefs-zones"
    assert objects["ClusterRole", name]["rules"] == [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]
    accounts = {subject["name"] for subject in objects["ClusterRoleBinding", name]["subjects"]}
    for pod in map(dict(pod_specs(objects)).get, PODS):
        assert pod["serviceAccountName"] in accounts and not pod["automountServiceAccountToken"]
        assert {"zone", "zone-account"} <= {volume["name"] for volume in pod["volumes"]}
        mounts = {mount["name"] for mount in pod["containers"][0]["volumeMounts"]}
        assert "zone" in mounts and "zone-account" not in mounts
