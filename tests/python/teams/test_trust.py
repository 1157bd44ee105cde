"""Expired, revoked and unsupported certificates of servers and CAs."""

import itertools

import pytest

from conftest import eventually
from security.browsing import fetch
from security.credentials import CA_FILE, CLIENT_CERTIFICATE, replace_file
from security.test_certificates import openssl
from security.test_credentials import WHOAMI
from security.test_expiry import web_ports

IMPATIENT = {"goosefs.user.network.rpc.timeout": "1s"}


def admin_trusting(cluster, file, bundle):
    file.write_text(bundle)
    return cluster.user_with({CA_FILE: file, CLIENT_CERTIFICATE: cluster.authority / "admin.pem", **IMPATIENT})


def wait_for_refusal(user, cause, command=WHOAMI):
    """Repeats a command, because a server may not have reloaded its files, or may respond too late."""
    eventually(lambda: cause in user.fails(*command), 60, cause)


def test_a_server_with_an_expired_certificate_is_not_ready(start_secured):
    cluster = start_secured()
    ports = web_ports(cluster)

    def has_expired(role):
        page = fetch(ports[role], "/readyz")
        return page.status == 503 and f"this {role}: the certificate expired at" in page.text

    def has_refused(role):
        return any("keeping the previous" in line and f"{role}.pem" in line for line in new_lines())

    def new_lines():
        return cluster.output()[logged:].splitlines()

    # A server refuses a file that expires before it is loaded, so a slow one needs a longer lifetime.
    lifetimes = (f"{3 * 2**n}s" for n in itertools.count())
    while valid := [role for role in ports if not has_expired(role)]:
        logged = len(cluster.output())
        lifetime = next(lifetimes)
        for role in valid:
            cluster.authority.issue(role, "--lifetime", lifetime, role=role)
        eventually(lambda: all(has_expired(role) or has_refused(role) for role in ports), 120)

    eventually(lambda: "clients cannot trust this master: the certificate expired at" in cluster.output())
    user = cluster.user_with({CLIENT_CERTIFICATE: cluster.authority / "admin.pem", **IMPATIENT})
    wait_for_refusal(user, "the certificate expired at")
    eventually(lambda: any("this master: the certificate expired" in it.get("error", "") for it in cluster.audit()))
    assert "another cluster" not in cluster.output()
    for role, port in ports.items():
        assert fetch(port, "/healthz").status == 200
        cluster.authority.issue(role, role=role)
    eventually(lambda: all(fetch(port, "/readyz").status == 200 for port in ports.values()), 120)


def test_a_client_does_not_trust_an_expired_ca(secured, tmp_path):
    ca = secured.authority / "ca.pem"
    expired = openssl("x509", "-in", ca, "-signkey", secured.authority / "ca.key", "-days", "-1")
    wait_for_refusal(admin_trusting(secured, tmp_path / "expired.pem", expired), "CA expired at")
    renewed = admin_trusting(secured, tmp_path / "both.pem", expired + ca.read_text())
    renewed.site.update(dict.fromkeys(IMPATIENT))
    assert "admin" in renewed.cli(*WHOAMI)


def test_a_client_refuses_a_master_that_its_bundle_lists_as_revoked(secured, tmp_path):
    serial = openssl("x509", "-noout", "-serial", "-in", secured.authority / "master.pem").removeprefix("serial=")
    bundle = (secured.authority / "ca.pem").read_text()
    wait_for_refusal(admin_trusting(secured, tmp_path / "ca.pem", f"{bundle}Revoked: {serial}"), "was revoked")
    assert "in hexadecimal" in admin_trusting(secured, tmp_path / "ca.pem", f"{bundle}Revoked: m1\n").fails(*WHOAMI)


def test_a_client_refuses_a_revoked_worker(start_secured):
    cluster = start_secured()
    cluster.cli("cert", "revoke", cluster.authority / "worker.pem")
    report = cluster.admin.run("fsadmin", "report", "capacity")
    assert f"cannot trust 127.0.0.1:{cluster.ports['worker']}" in report.stderr and "was revoked" in report.stderr


DIRECTORY_CONSTRAINT = "nameConstraints=critical,permitted;dirName:company\n[company]\nO=Example\n"
CASES = {
    "not SHA-512": {"digest": "sha512"},
    "exactly one common name": {"subject": "/O=Example/CN=Users/CN=alice"},
    "dirName": {"extensions": DIRECTORY_CONSTRAINT},
    "CA expired at": {"days": -1},
    "basicConstraints=CA:FALSE": {"is_ca": "TRUE"},
}


def issue(directory, digest="sha384", subject="/O=Example/CN=alice", extensions="", days=1, is_ca="FALSE"):
    """Creates a P-384 CA in ca.crt, and returns the settings of a user with a certificate from it."""
    (directory / "ca.ext").write_text(f"basicConstraints=critical,CA:TRUE\n{extensions}")
    (directory / "user.ext").write_text(
        f"basicConstraints=CA:{is_ca}\nsubjectAltName=DNS:user.default.goosefs.internal"
    )
    request = "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-384 -nodes"
    for command in [
        f"{request} -subj /CN={directory.name} -keyout ca.key -out ca.csr",
        f"x509 -req -in ca.csr -signkey ca.key -days {days} -extfile ca.ext -out ca.crt",
        f"{request} -subj {subject} -keyout user.key -out user.csr",
        f"x509 -req -in user.csr -CA ca.crt -CAkey ca.key -{digest} -extfile user.ext -out user.crt",
    ]:
        openssl(*command.split(), cwd=directory)
    return {CLIENT_CERTIFICATE: directory / "user.crt", "goosefs.security.tls.client.key.file": directory / "user.key"}


@pytest.fixture(scope="module")
def holders(secured, tmp_path_factory):
    """A user for each case, whose CA the cluster trusts."""
    users = {}
    bundle = (secured.authority / "ca.pem").read_text()
    for cause, options in (CASES | {"valid": {}}).items():
        directory = tmp_path_factory.mktemp("issuer")
        users[cause] = secured.user_with(issue(directory, **options))
        bundle += (directory / "ca.crt").read_text()
    replace_file(secured.authority / "ca.pem", bundle)
    eventually(lambda: "alice" in users["valid"].run(*WHOAMI).stdout)
    return users


@pytest.mark.parametrize("cause", CASES)
def test_the_refusal_of_a_certificate_names_its_cause(holders, cause):
    assert cause in holders[cause].fails(*WHOAMI)
