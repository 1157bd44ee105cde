"""Three masters, two workers, a gateway, a mount and a relay change their security settings under load."""

import contextlib
import dataclasses
import getpass
import ssl

import pytest

from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint
from security.clusters import KEY_FILE
from security.credentials import CA_FILE, CLIENT_CERTIFICATE, MODE, Authority, replace_file
from security.load import Load, file_step, official_step, s3_step
from security.relay import Relay

pytestmark = [pytest.mark.full, pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable()))]

MODES = ["off", "accept", "connect", "require"]
RELOADED = "security settings reloaded"


class UserMount(Mount):
    def __init__(self, group, user):
        super().__init__(group, "/ann", lifetime=1200)
        self._environment["GOOSEFS_CONFIG_FILE"] = str(user.site.path)


class Deployment:
    """Adds a gateway to `group`, and keeps it, a mount and a relay busy as `ann` until `stack` ends."""

    def __init__(self, stack, group, admin, ann):
        self.group = group
        (group.directory / "store").mkdir()
        admin.cli("ns", "create", "ann", group.directory / "store")
        admin.cli("fs", "chown", "ann", "/ann")
        self.endpoint = Endpoint.create_key(admin.cli, group.start_gateway(), "ann")
        self.s3 = self.https_client() if CA_FILE in ann.site.settings else self.endpoint.client()
        self.mount, self.relay = stack.enter_context(UserMount(group, ann)), stack.enter_context(Relay(ann))
        steps = [s3_step(lambda: self.s3), file_step(self.mount.path), official_step(self.relay.client())]
        self.load = stack.enter_context(Load(*steps))
        self.web_ports = {f"master{n}": group.ports[n]["web"] for n in group.MASTERS}
        self.web_ports |= {name: web for name, (_, web) in group.workers.items()} | {"gateway": self.endpoint.port}

    def https_client(self):
        return dataclasses.replace(self.endpoint, certificate=str(self.group.authority / "ca.pem")).client()

    def metric(self, server, name):
        if server == "gateway":
            return self.group.scrape(self.endpoint.port, f"goosefs_proxy_{name}", "/metrics")
        return self.group.scrape(self.web_ports[server], f"goosefs_{server[:-1]}_{name}")

    def wait_for_metric(self, server, name, value):
        self.load.wait(lambda: self.metric(server, name) == value, f"{name} = {value} on {server}")

    def set_mode(self, mode):
        """Changes one server at a time."""
        for server, site in self.group.sites.items():
            site.update({MODE: mode})
            self.wait_for_metric(server, "tls_mode", MODES.index(mode))
            self.load.advance()

    @contextlib.contextmanager
    def reload(self):
        """Waits until every process has applied the change that is made in the block."""

        def counts():
            logs = [self.mount.log(), self.relay.log.read_text(), *map(self.group.log, self.group.sites)]
            return [log.count(RELOADED) for log in logs]

        before = counts()
        yield
        self.load.wait(lambda: all(new > old for new, old in zip(counts(), before, strict=True)), "the reload")
        self.load.advance()

    def transfer_leadership(self):
        """Makes every process open new connections."""
        self.group.elect((self.group.leader() + 1) % len(self.group.MASTERS))
        self.load.advance()


def test_a_running_cluster_moves_from_off_to_require_without_a_failed_call(start_group):
    group = start_group({CA_FILE: None}, workers=2, mode="off")
    ann = group.plaintext_user("ann")
    trust = {CA_FILE: group.authority / "ca.pem"}
    with contextlib.ExitStack() as stack:
        deployment = Deployment(stack, group, group.plaintext_user(getpass.getuser()), ann)
        group.configure(trust)
        deployment.set_mode("accept")
        assert deployment.metric(f"master{group.leader()}", "tls_plaintext_connections") > 0

        ann.site.update(trust | {MODE: "require", CLIENT_CERTIFICATE: group.authority.issue("ann")})
        plaintext_s3, deployment.s3 = deployment.s3, deployment.https_client()
        deployment.load.advance()
        plaintext_s3.close()
        del plaintext_s3

        deployment.set_mode("connect")
        for server in group.sites:
            deployment.wait_for_metric(server, "tls_plaintext_connections", 0)
        deployment.set_mode("require")
        deployment.transfer_leadership()
        assert [deployment.metric(server, "authentication_failures_total") for server in group.sites] == [0] * 6

    assert "requires TLS" in group.plaintext_user("ann").fails("fs", "ls", "/")
    for name, ports in group.workers.items():
        group.processes[name].close()
        group.sites[name].update({KEY_FILE: None})
        group.start_worker(name, *ports)
    ann.cli("fs", "copyFromLocal", ann.site.path, "/ann/keyless")
    assert ann.cli("fs", "cat", "/ann/keyless") == ann.site.path.read_text()


def test_the_ca_and_all_certificates_are_replaced_without_a_failed_call(start_group, tmp_path):
    group = start_group(workers=2)
    live, new = group.authority, Authority(group.binary, tmp_path / "new").init()
    forgotten, token_user = group.certificate_user("bob"), group.token_user("carol")
    new.issue("ann")
    with contextlib.ExitStack() as stack:
        deployment = Deployment(stack, group, group.admin, group.certificate_user("ann"))
        with deployment.reload():
            replace_file(live / "ca.pem", (live / "ca.pem").read_text() + (new / "ca.pem").read_text())
            deployment.s3 = deployment.https_client()
        with deployment.reload():
            for name in ["master", "worker", "gateway", "admin", "ann"]:
                replace_file(live / f"{name}.pem", (new / f"{name}.pem").read_text())
        forgotten.cli("fs", "ls", "/")
        with deployment.reload():
            replace_file(live / "ca.pem", (new / "ca.pem").read_text())

        assert "trusted CA" in forgotten.fails("fs", "ls", "/")
        token_user.cli("fs", "ls", "/")
        for port in deployment.web_ports.values():
            assert ssl.get_server_certificate(("127.0.0.1", port), ca_certs=new / "ca.pem")

        replace_file(live / "worker.pem", "truncated")
        deployment.wait_for_metric("worker0", "tls_reload_failed", 1)
        deployment.load.advance()
        replace_file(live / "worker.pem", (new / "worker.pem").read_text())
        deployment.wait_for_metric("worker0", "tls_reload_failed", 0)
        deployment.transfer_leadership()
