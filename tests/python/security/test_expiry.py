"""Expiring certificates and other security problems, in `doctor`, the metrics, the UI and the alerts."""

import contextlib
import getpass
import ssl
import subprocess
import sys

import pytest

from conftest import eventually
from launcher import ServerProcess, command_line
from monitoring.prometheus import RULES, firing, prometheus, shortened
from s3.gateway import local_port
from security.browsing import connect, fetch, findings, session
from security.credentials import MODE, replace_file
from stores.cluster import Cluster

PREFIXES = {"master": "goosefs_master", "worker": "goosefs_worker", "gateway": "goosefs_proxy"}
EXPOSED = "beyond loopback without required TLS and authentication"


def web_ports(cluster):
    return {"master": cluster.ports["web"], "worker": cluster.ports["worker_web"], "gateway": local_port(cluster)}


def served_expiry(port, context):
    with contextlib.closing(connect(port, context)) as connection:
        connection.connect()
        return ssl.cert_time_to_seconds(connection.sock.getpeercert()["notAfter"])


def test_a_new_secured_cluster_has_no_findings(secured):
    assert secured.admin.cli("fsadmin", "doctor").startswith("Nothing is wrong")


def test_expiry_is_a_warning_and_a_failed_reload_is_a_problem(start_secured):
    cluster = start_secured()
    admin, ports, context = cluster.admin, web_ports(cluster), cluster.authority.context()
    for role in ports:
        cluster.authority.issue(role, "--lifetime", "2d", role=role)
    eventually(lambda: findings(admin, "expiring").keys() == ports.keys(), 60)
    assert "Warning: the certificate expires" in admin.cli("fsadmin", "doctor")
    for role, port in ports.items():
        expiry = cluster.scrape(port, f"{PREFIXES[role]}_tls_certificate_expiry_timestamp_seconds")
        assert expiry == served_expiry(port, context)
        assert expiry < cluster.scrape(port, f"{PREFIXES[role]}_tls_ca_expiry_timestamp_seconds")
    cookie = session(admin.cli("fsadmin", "ui"), context)
    eventually(lambda: "the certificate expires" in fetch(ports["master"], "/", context, cookie).text)

    replace_file(cluster.authority / "worker.pem", "damaged")
    assert "worker.pem" in eventually(lambda: findings(admin, "reload_failed"))["worker"]
    assert "worker.pem" not in findings(cluster.certificate_user("ann"), "reload_failed")["worker"]
    assert cluster.scrape(ports["worker"], "goosefs_worker_tls_reload_failed") == 1
    admin.fails("fsadmin", "doctor")
    (cluster.authority / "worker.pem").unlink()
    cluster.authority.issue("worker", role="worker")
    eventually(lambda: admin.run("fsadmin", "doctor").returncode == 0)


def test_the_doctor_guides_a_migration(start_group):
    group = start_group({"goosefs.security.superusers": None}, masters=1, mode="off")
    operator = group.plaintext_user(getpass.getuser())
    assert findings(operator, "superusers") == findings(operator, "plaintext") == {}
    group.sites["master0"].update({MODE: "accept"})
    assert "is off here" in eventually(lambda: findings(operator, "mixed_modes"))["worker"]
    report = operator.cli("fsadmin", "doctor")
    for text in ["is accept here", "open plaintext connections", "no superuser is listed", "owns / but"]:
        assert text in report

    operator.cli("fs", "chown", "admin", "/")
    group.configure({MODE: "connect", "goosefs.security.superusers": "admin"})
    eventually(lambda: group.admin.run("fsadmin", "doctor").stdout.startswith("Nothing is wrong"), 60)


def test_servers_that_accept_anyone_say_so(tmp_path):
    if subprocess.run(["unshare", "-n", "ip", "link", "set", "lo", "up"], capture_output=True).returncode != 0:
        pytest.skip("cannot create a network namespace")
    cluster = Cluster(tmp_path / "open")
    settings = {f"goosefs.{port}.bind.host": "0.0.0.0" for port in ["master", "worker", "proxy.web"]}
    command = command_line(cluster.binary, ["local", "--dir", cluster.directory], cluster.settings() | settings)
    isolated = ["unshare", "-n", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *command]
    with contextlib.closing(ServerProcess(isolated, tmp_path / "log", env=cluster.environment)) as server:
        server.wait_until(lambda: "GooseFS is ready" in server.log.read_text())
        assert server.log.read_text().count(EXPOSED) == 3

        def inside(*command):
            entered = ["nsenter", "-n", "-t", str(server.pid), *command]
            return subprocess.check_output(entered, env=cluster.environment, text=True, timeout=60)

        doctor = [cluster.binary, f"-Dgoosefs.master.rpc.addresses={cluster.address}", "fsadmin", "doctor"]
        eventually(lambda: all(text in inside(*doctor) for text in [f"Warning: listening {EXPOSED}", *PREFIXES]))
        browse = "import sys, urllib.request as r; print(r.build_opener(r.ProxyHandler({})).open(sys.argv[1]).read())"
        eventually(lambda: EXPOSED in inside(sys.executable, "-c", browse, f"http://127.0.0.1:{cluster.ports['web']}/"))


@pytest.mark.full
def test_the_alerts_fire_on_a_prometheus_with_a_client_certificate(start_secured, tmp_path):
    cluster = start_secured()
    ports, certificate = web_ports(cluster), str(cluster.authority.issue("prometheus"))
    tls = {"ca_file": str(cluster.authority / "ca.pem"), "cert_file": certificate, "key_file": certificate}
    with prometheus(tmp_path, ports.values(), rules=shortened(RULES), scheme="https", tls_config=tls) as api:
        eventually(lambda: len((api("query", query="sum_over_time(up[1m]) >= 3") or {}).get("result", [])) == 3, 90)
        eventually(lambda: not firing(api))

        def fires_everywhere(alert, action=lambda port: None):
            for port in ports.values():
                action(port)
            return all(f":{port}" in firing(api).get(alert, "") for port in ports.values())

        for role in ports:
            cluster.authority.issue(role, "--lifetime", "2d", role=role)
        eventually(lambda: fires_everywhere("CertificateExpiring"), 60)
        for role in ports:
            replace_file(cluster.authority / f"{role}.pem", "damaged")
        eventually(lambda: fires_everywhere("SecurityReloadFailed"), 60)
        eventually(lambda: fires_everywhere("AuthenticationFailures", lambda port: fetch(port, "/metrics")), 60)
        for role in ports:
            (cluster.authority / f"{role}.pem").unlink()
            cluster.authority.issue(role, role=role)
        eventually(lambda: not firing(api), 60)
