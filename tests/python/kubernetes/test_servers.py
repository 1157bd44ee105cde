"""A master, a worker and a gateway in pods: credentials, namespaces, metrics and memory limits."""

import base64
import json
import os
import subprocess

import pytest

from kubernetes.release import TIMEOUT, Release
from kubernetes.rig import WAIT_SECONDS, CommandFailed
from kubernetes.test_chart import EVERYTHING, render
from launcher import eventually

pytestmark = pytest.mark.full

GATEWAY = {"enabled": True, "replicas": 1, "resources": {"limits": {"memory": "512Mi"}}}


class SuppliedAuthority(Release):
    def prepare(self):
        super().prepare()
        key, certificate = self.directory / "ca.key", self.directory / "ca.crt"
        request = ["-newkey", "rsa:2048", "-nodes", "-days", "900", "-subj", "/O=Example/CN=Example CA"]
        self.rig.run("openssl", "req", "-x509", *request, "-keyout", key, "-out", certificate)
        self.kubectl("create", "secret", "tls", f"{self.name}-ca", "--cert", certificate, "--key", key)


@pytest.fixture(scope="module")
def release(rig):
    values = {
        "master": {"resources": {"limits": {"memory": "512Mi"}}},
        "worker": {
            "resources": {"limits": {"memory": "256Mi"}},
            "tiers": [{"medium": "MEM", "quota": "128MB"}, {"medium": "SSD", "quota": "1GB"}],
        },
        "gateway": GATEWAY,
    }
    with SuppliedAuthority(rig, values) as release:
        yield release


def secrets(release):
    found = release.get("secrets", f"--selector=goosefs.io/cluster={release.name}")["items"]
    return {it["metadata"]["name"].removeprefix(f"{release.name}-"): it["data"] for it in found}


def address(release, component):
    return release.get("pod", *release.pods(component))["status"]["podIP"]


def curl(release, url, ip, *flags):
    """Requests `url` from the address `ip`, and verifies the server's certificate."""
    ca = release.directory / "ca.crt"
    return release.rig.run("curl", "-sS", "--fail-with-body", "--cacert", ca, "--connect-to", f"::{ip}:", *flags, url)


def test_a_client_without_a_credential_cannot_claim_a_name(release):
    with pytest.raises(CommandFailed, match="TLS"):
        release.goosefs("fs", "ls", "/", "-Dgoosefs.security.tls.mode=off", "-Dgoosefs.security.login.username=admin")


def test_files_outside_namespaces_are_refused_without_a_root_store(release):
    with pytest.raises(CommandFailed, match="(?i)read-only"):
        release.write("/file", "a pod's own disk would lose this")


def test_budgets_follow_the_memory_limits(release):
    for component, budget in [
        ("master", "metastore.cache.bytes defaults to 64MB"),
        ("worker", "memory.budget defaults to 64MB"),
        ("gateway", "memory.size defaults to 256MB"),
    ]:
        assert budget in release.kubectl("logs", *release.pods(component))
    for number in range(4):
        (release.store / f"large{number}").write_bytes(os.urandom(1 << 20) * 96)
    read = "for n in 0 1 2 3; do goosefs fs cat /data/large$n | wc -c & done; wait"
    assert release.exec(release.master(0), "sh", "-c", read).split() == [str(96 << 20)] * 4
    assert release.get("pod", *release.pods("worker"))["status"]["containerStatuses"][0]["restartCount"] == 0


def test_the_gateway_serves_https_under_the_name_of_its_service(release):
    (release.store / "object").write_text("through the gateway")
    key = json.loads(release.goosefs("s3key", "create", "alice", "--json"))
    flags = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{key['accessKeyId']}:{key['secretAccessKey']}"]
    flags += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    ip = release.get("service", f"{release.name}-gateway")["spec"]["clusterIP"]
    url = f"https://{release.name}-gateway.{release.namespace}.svc:9211/data/object"
    assert curl(release, url, ip, *flags) == "through the gateway"


@pytest.mark.parametrize(("role", "port"), [("master", 9201), ("worker", 9204), ("gateway", 9211)])
def test_servers_can_be_scraped_as_the_monitors_describe(release, tmp_path, role, port):
    for endpoint in render(EVERYTHING)["PodMonitor", f"goosefs-{role}"]["spec"]["podMetricsEndpoints"]:
        tls = endpoint["tlsConfig"]
        secret = secrets(release)[tls["keySecret"]["name"].removeprefix("goosefs-")]
        (tmp_path / "client.pem").write_bytes(b"".join(map(base64.b64decode, secret.values())))
        url = f"{endpoint['scheme']}://{tls['serverName']}:{port}{endpoint['path']}"
        assert "# TYPE" in curl(release, url, address(release, role), "--cert", tmp_path / "client.pem")


def test_an_upgrade_keeps_the_keys_and_applies_the_namespaces(release):
    before, pods = secrets(release), release.pods("worker")
    settings = {"group": "a-$(NAME);`id`", "mode": "0751", "writePolicy": "THROUGH", "freshness": "strict"}
    release.upgrade({"namespaces": {"data": settings}})
    assert len(before) == 6 and (secrets(release), release.pods("worker")) == (before, pods)
    assert release.goosefs("fs", "ls", "-d", "/data").split()[:3] == ["drwxr-x--x", "alice", settings["group"]]
    status = release.goosefs("ns", "stat", "data")
    assert "wPolicy=THROUGH" in status and "freshness=strict" in status


def test_the_cron_job_renews_a_certificate_and_the_server_loads_it(release):
    def served():
        url = "https://worker.default.goosefs.internal:9204/healthz"
        return curl(release, url, address(release, "worker"), "--write-out", "%{certs}")

    before = secrets(release)
    release.kubectl("annotate", "secret", f"{release.name}-worker-tls", "goosefs.io/issued-for-")
    release.kubectl("create", "job", "renew", f"--from=cronjob/{release.name}-renewal")
    release.kubectl("wait", "job/renew", "--for=condition=Complete", TIMEOUT)
    after = secrets(release)
    assert [name for name in after if after[name] != before[name]] == ["worker-tls"]
    # A change to the pod makes the kubelet refresh its volumes at once.
    release.kubectl("annotate", "pod", *release.pods("worker"), "refresh=now")
    certificate = base64.b64decode(after["worker-tls"]["tls.crt"]).decode()
    eventually(lambda: certificate in served(), WAIT_SECONDS, "the worker to serve its new certificate")


def test_a_changed_uri_fails_the_upgrade_instead_of_being_ignored(release):
    with pytest.raises(CommandFailed):
        release.upgrade({"namespaces": {"data": {"uri": "/mnt/data/other"}}})
    assert "cannot change" in release.hook_log("await-namespaces")


class SuppliedCertificates(Release):
    def prepare(self):
        super().prepare()
        tls = self.directory / "tls"
        subprocess.run([os.environ["GOOSEFS_BIN"], "cert", "init", "--dir", tls, "--cluster", "own"], check=True)
        self.kubectl("create", "configmap", f"{self.name}-ca", f"--from-file=ca.crt={tls}/ca.pem")
        for holder in ("master", "worker", "gateway", "admin"):
            pem = (tls / f"{holder}.pem").read_text()
            self.secret(f"{self.name}-{holder}-tls", {"tls.crt": pem, "tls.key": pem})


def test_an_unsecured_cluster_moves_to_supplied_certificates(rig):
    values = {"security": {"enabled": False}, "gateway": GATEWAY, "namespaces": {"data": {"readOnly": True}}}
    with SuppliedCertificates(rig, values) as release:
        assert "warm read: ok" in release.helm("test", "--logs")
        release.uninstall()
        release.upgrade({"security": {"enabled": True, "clusterName": "own", "certificates": {"generate": False}}})
        assert "warm read: ok" in release.helm("test", "--logs")
        assert list(secrets(release)) == ["cluster-key"]
        assert release.goosefs("fs", "ls", "-d", "/data").split()[1] == "alice"
