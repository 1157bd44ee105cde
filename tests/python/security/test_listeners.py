"""Every listener of a secured cluster, as OpenSSL and curl see it, and the transfers between its servers."""

import subprocess

import pytest
from goosefs import WriteType

from conftest import eventually
from fleet.conftest import SHORT_LISTS
from security.clusters import SecuredGroup
from security.credentials import Authority
from security.relay import Relay, grpc

UNIMPLEMENTED, UNAUTHENTICATED = 12, 16
ROLES = ["master", "worker", "gateway", "mount", "user"]
ADMITTED = {
    "master rpc": {"master", "gateway", "mount", "user"},
    "master journal": {"master"},
    "master internal": {"worker"},
    "worker rpc": {"worker"},
}
SHORT_LOG = {
    "goosefs.master.journal.checkpoint.period.entries": 50,
    "goosefs.master.embedded.journal.retained.entries": 50,
    "goosefs.master.journal.log.size.bytes.max": "64KB",
}


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    group = SecuredGroup(tmp_path_factory.mktemp("listeners"), SHORT_LOG, workers=2)
    try:
        yield group.start()
    finally:
        group.stop()


@pytest.fixture(scope="module")
def ports(group):
    rpc, web = group.workers["worker1"]
    masters = {f"master {name}": port for name, port in group.ports[0].items()}
    return masters | {"worker rpc": rpc, "worker web": web, "gateway s3": group.start_gateway()}


@pytest.mark.parametrize("listener", [*ADMITTED, "master web", "worker web", "gateway s3"])
def test_a_listener_proves_its_role_and_speaks_only_tls_1_3(group, ports, listener):
    def connect(role, *flags):
        command = ["openssl", "s_client", "-brief", "-connect", f"127.0.0.1:{ports[listener]}", "-verify_return_error"]
        command += ["-CAfile", group.authority / "ca.pem", "-verify_hostname", f"{role}.default.goosefs.internal"]
        return subprocess.run([*command, *flags], input="", capture_output=True, text=True, timeout=60).stderr

    role = listener.split()[0]
    assert {"Protocol version: TLSv1.3", "Verification: OK"} <= set(connect(role).splitlines())
    assert "hostname mismatch" in connect("master" if role == "worker" else "worker")
    assert "alert protocol version" in connect(role, "-tls1_2")


@pytest.mark.parametrize("listener", ADMITTED)
def test_an_rpc_port_admits_only_its_roles(group, ports, listener, tmp_path):
    def refusal(*flags, scheme="https"):
        reply = grpc(
            f"{scheme}://127.0.0.1:{ports[listener]}/no.Such/Method", "--cacert", group.authority / "ca.pem", *flags
        )
        assert reply.code in (UNIMPLEMENTED, UNAUTHENTICATED), reply
        return reply.message if reply.code == UNAUTHENTICATED else ""

    stranger = Authority(group.binary, tmp_path / "stranger").init()
    for role in ROLES:
        why = refusal("--cert", group.authority.issue(f"some-{role}", role=role))
        assert why == "" if role in ADMITTED[listener] else "wrong role" in why, (role, why)
    assert "trusted CA" in refusal("--cert", stranger.issue("some", role=min(ADMITTED[listener])))
    assert "credential is missing" in refusal()
    assert "requires TLS" in refusal(scheme="http")


@pytest.mark.full
def test_a_lagging_master_installs_a_snapshot_over_tls(group):
    behind = (group.leader() + 1) % len(group.MASTERS)
    group.kill(behind)
    paths = [f"/snapshot/{n:0200}" for n in range(1500)]
    with Relay(group.admin) as relay:
        client = relay.client()
        for path in paths:
            client.mkdir(path, recursive=True)
        group.start_master(behind)
        eventually(lambda: "snapshot installed" in group.log(f"master{behind}"), 120, "the snapshot")
        group.caught_up(behind)
        group.elect(behind)
        assert sorted(entry.path for entry in client.list_status("/snapshot")) == paths


@pytest.mark.full
def test_a_draining_worker_copies_its_blocks_over_tls(start_group):
    group = start_group(SHORT_LISTS, masters=1, workers=2)
    files = {f"/cached-{n}": bytes([n]) * 300_000 for n in range(24)}
    with Relay(group.admin) as relay:
        client = relay.client()
        for path, content in files.items():
            client.write_file(path, content, write_type=WriteType.MustCache)
        assert list((group.directory / "worker0").glob("**/*.data"))
        group.run("fsadmin", "worker", "drain", f"127.0.0.1:{group.workers['worker0'][0]}", "--wait")
        group.processes["worker0"].close()
        client = relay.client()
        assert all(client.read_file(path) == content for path, content in files.items())
