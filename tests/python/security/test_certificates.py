"""`goosefs cert`, an operator's own CA, and the life cycle of `goosefs local --secure`."""

import os
import re
import subprocess

import pytest

from security.clusters import SecuredGroup
from security.credentials import CA_FILE, CLIENT_CERTIFICATE, MODE, Authority, Site, User
from security.test_credentials import WHOAMI, whoami


@pytest.fixture
def operator(tmp_path):
    """A user whose site file names files that do not exist."""
    settings = {CA_FILE: tmp_path / "later.pem", CLIENT_CERTIFICATE: tmp_path / "later.pem"}
    return User(os.environ.get("GOOSEFS_BIN", "goosefs"), Site(tmp_path / "site.properties", settings))


def openssl(*arguments, **options):
    return subprocess.check_output(["openssl", *map(str, arguments)], text=True, **options)


def contents(directory):
    return {file.name: file.read_bytes() for file in directory.iterdir()}


def test_openssl_accepts_the_certificates_and_keys_are_private(operator, tmp_path):
    ca = tmp_path / "my é\\ca"
    operator.cli("cert", "init", "--dir", ca.name, "--cluster", "blue", "--host", "*.example.com", cwd=tmp_path)
    assert "user of cluster blue" in operator.cli("cert", "issue", "--dir", ca, "Zoë O'Neil")
    verify = ["verify", "-x509_strict", "-CAfile", ca / "ca.pem", "-purpose"]
    openssl(*verify, "sslserver", "-verify_hostname", "m.example.com", "-verify_ip", "127.0.0.1", ca / "master.pem")
    openssl(*verify, "sslclient", ca / "Zoë O'Neil.pem")
    assert {file.stat().st_mode & 0o777 for file in ca.iterdir() if "PRIVATE" in file.read_text()} == {0o600}
    environment = operator.site.environment | {"GOOSEFS_CONFIG_FILE": str(ca / "server-site.properties")}
    assert operator.cli("getConf", CA_FILE, env=environment).strip() == str(ca / "ca.pem")


def test_a_refused_command_changes_no_file(operator, tmp_path):
    ca = Authority(operator.binary, tmp_path / "ca").init().directory
    before = contents(ca)
    for command, cause in [
        ("init --dir .", "ca.key already exists"),
        ("init --dir new --host https://a", "not a valid host name"),
        ("init --dir new --cluster Blue!", "not a valid cluster name"),
        ("init --dir new --lifetime 365", "with a unit"),
        ("issue --dir new ann", "has no ca.key"),
        ("issue --dir . admin", "pass --force"),
        ("issue --dir . ca --force", "not a user's or server's certificate"),
        ("issue --dir . ann --force --out ca.key", "not a user's or server's certificate"),
        ("issue --dir . ../ann", "not a file name"),
        ("issue --dir . ann --host master.default.goosefs.internal", "grant roles"),
        ("revoke ca.pem", "is a CA"),
        ("revoke ann.pem", "neither a file nor"),
        ("show ca.key", "no intact certificate"),
    ]:
        assert cause in operator.fails("cert", *command.split(), cwd=ca)
    assert contents(ca) == before


def test_a_renewal_by_a_second_ca_keeps_links_and_group_access(operator, tmp_path):
    old, new = (Authority(operator.binary, tmp_path / name).init() for name in ("old", "new"))
    (tmp_path / "new.pem").write_text((new / "ca.pem").read_text())
    (new / "ca.pem").write_text((old / "ca.pem").read_text() + (new / "ca.pem").read_text())
    (tmp_path / "link").symlink_to(old / "worker.pem")
    (old / "worker.pem").chmod(0o644)
    new.issue("worker", "--out", tmp_path / "link", role="worker")
    openssl("verify", "-CAfile", tmp_path / "new.pem", old / "worker.pem")
    assert (old / "worker.pem").stat().st_mode & 0o777 == 0o640


def test_a_cluster_runs_on_an_rsa_ca_with_an_intermediate(tmp_path, request):
    def sign(name, issuer, *extensions):
        command = f"req -x509 -newkey rsa:2048 -nodes -subj /O=Example/CN={name} -keyout {name}.key -out {name}.crt"
        command += f" -CA {issuer}.crt -CAkey {issuer}.key" if issuer else ""
        openssl(*command.split(), *(word for it in extensions for word in ("-addext", it)), cwd=tmp_path)
        return (tmp_path / f"{name}.crt").read_text()

    group = SecuredGroup(tmp_path / "group", masters=1)
    request.addfinalizer(group.stop)
    (group.authority / "ca.pem").write_text(sign("root", None, "keyUsage=keyCertSign"))
    intermediate = sign("issuing", "root", "keyUsage=keyCertSign")
    for name, role in {"master": "master", "worker": "worker", "admin": "user", "ann": "user"}.items():
        names = f"subjectAltName=DNS:{role}.default.goosefs.internal,IP:127.0.0.1"
        leaf = sign(name, "issuing", "basicConstraints=CA:FALSE", names)
        key = openssl("rsa", "-traditional", "-in", tmp_path / f"{name}.key")
        (group.authority / f"{name}.pem").write_text(key + leaf + intermediate)
    group.start()
    ann, path = group.user_with({CLIENT_CERTIFICATE: group.authority / "ann.pem"}), group.home("ann") + "/f"
    ann.cli("fs", "copyFromLocal", __file__, path)
    assert __doc__ in ann.cli("fs", "cat", path)
    leaf_only = {CLIENT_CERTIFICATE: tmp_path / "ann.crt", "goosefs.security.tls.client.key.file": tmp_path / "ann.key"}
    assert "lacks an intermediate" in group.user_with(leaf_only).fails(*WHOAMI)
    group.admin.cli("cert", "revoke", openssl("x509", "-noout", "-serial", "-in", tmp_path / "ann.crt"))
    assert "was revoked" in ann.fails(*WHOAMI)


def test_a_plain_directory_is_secured_and_stays_so(start_local):
    cluster = start_local()
    cluster.cli("fs", "copyFromLocal", __file__, "/f")
    admin = {"GOOSEFS_CONFIG_FILE": str(cluster.directory / "admin-site.properties")}
    for arguments in ["--secure"], []:
        cluster.arguments = arguments
        cluster.restart()
        assert __doc__ in cluster.cli("fs", "cat", "/f", environment=admin)
        assert "requires TLS" in cluster.run("fs", "ls", "/").stderr
    assert f"export GOOSEFS_CONFIG_FILE={admin['GOOSEFS_CONFIG_FILE']}\n" in cluster.output()
    assert re.search(r"web UI +https://.*S3 +https://", cluster.output(), re.DOTALL)
    cluster.stop()
    assert "this cluster is secured" in cluster.run("local", "--dir", cluster.directory, f"-D{MODE}=accept").stderr
    (cluster.directory / "secured").unlink()
    assert __doc__ in cluster.start().cli("fs", "cat", "/f")


def test_a_start_renews_expiring_certificates_and_the_masters_address(start_secured):
    cluster = start_secured()
    cluster.kill()
    cluster.authority.issue("master", "--lifetime", "1s", "--host", "cache.example.com", role="master")
    (cluster.authority / "admin.pem").unlink()
    before = contents(cluster.authority.directory)
    # The operator restarts it in the shell that has the exported variable.
    cluster.environment["GOOSEFS_CONFIG_FILE"] = str(cluster.directory / "admin-site.properties")
    cluster.overrides["goosefs.master.rpc.port"] = 0
    cluster.start()
    changed = contents(cluster.authority.directory).items() - before.items()
    assert {name for name, _ in changed} == {"master.pem", "admin.pem"}
    assert "cache.example.com" in cluster.cli("cert", "show", cluster.authority / "master.pem")
    cluster.admin.site.environment = cluster.environment
    assert whoami(cluster.admin)["superuser"]
