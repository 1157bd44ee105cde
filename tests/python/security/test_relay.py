"""`goosefs relay` with the official Python client."""

import concurrent.futures
import contextlib
import json
import os
import secrets
import subprocess
import sys

import goosefs
import pytest
from goosefs import WriteType, exceptions

from conftest import config_for, eventually
from security.credentials import replace_file
from security.load import Load, official_step
from security.relay import FILE_SYSTEM, FIRST_WORKER_HOST, Relay, grpc
from test_official_client import WRITE_TYPES, pattern

MIB = 1 << 20
PERMISSION_DENIED, UNAUTHENTICATED = 7, 16
NOBODY = 65534
UNFINISHED_WRITER = """
import goosefs, sys
writer = goosefs.Goosefs(goosefs.Config(sys.argv[1])).create_file(sys.argv[2], write_type=goosefs.WriteType.Through)
writer.write(bytes(4 << 20))
print("written", flush=True)
sys.stdin.read()
"""


@pytest.fixture(scope="module")
def ann(secured):
    secured.home("ann")
    return secured.certificate_user("ann")


@pytest.fixture
def relay(ann):
    with Relay(ann) as relay:
        yield relay


@pytest.fixture
def secret_file(tmp_path):
    replace_file(tmp_path / "secret", secrets.token_hex(32) + "\n")
    return tmp_path / "secret"


def round_trips(client, prefix, count=8):
    """Writes enough files to use each of the client's pooled connections."""
    for n in range(count):
        client.write_file(f"{prefix}-{n}", pattern(1000, n), write_type=WriteType.MustCache)
        assert client.read_file(f"{prefix}-{n}") == pattern(1000, n)


def test_official_clients_act_as_the_user_of_the_relay(secured, relay):
    client, data = relay.client("admin"), pattern(2 * MIB + 17)
    for kind in WRITE_TYPES:
        path = f"/ann/{kind.as_str()}"
        client.write_file(path, data, write_type=kind, block_size_bytes=MIB)
        assert client.read_file(path) == data
        assert client.read_range(path, MIB - 5, 10) == data[MIB - 5 : MIB + 5]
    assert {entry.owner for entry in client.list_status("/ann")} == {"ann"}
    with pytest.raises(exceptions.DirectoryNotEmpty):
        client.mkdir("/ann/full/child", recursive=True)
        client.delete("/ann/full")
    with pytest.raises(exceptions.PermissionDenied):
        client.mkdir(secured.home("bob") + "/intruder")
    eventually(lambda: secured.audit(user="ann", paths=["/bob/intruder"], result="PERMISSION_DENIED"))


def test_a_connection_outlasts_hundreds_of_streams(relay):
    round_trips(relay.client(), "/ann/many", 120)


def test_without_the_relay_the_error_names_it(secured):
    with pytest.raises(exceptions.GoosefsError, match="goosefs relay"):
        secured.client()


@pytest.mark.full
def test_without_the_relay_the_error_of_three_masters_names_it(start_group):
    group = start_group(workers=0)
    with pytest.raises(exceptions.GoosefsError, match="goosefs relay"):
        goosefs.Goosefs(config_for(group))


def test_block_locations_name_the_relay(relay):
    relay.client().write_file("/ann/located", b"x", write_type=WriteType.MustCache)
    for method in ["GetStatus", "GetStatusBatch", "ListStatus"]:
        body = grpc(f"http://{relay.address}{FILE_SYSTEM}/{method}", path="/ann/located").body
        assert FIRST_WORKER_HOST.encode() in body and b"127.0.0.1" not in body, method


def test_the_relay_issues_no_credentials(relay):
    for method in [f"{FILE_SYSTEM}/GetDelegationToken", "/goosefs.v1.Identity/GetTicket"]:
        reply = grpc(f"http://{relay.address}{method}")
        assert reply.code == PERMISSION_DENIED and "is not forwarded" in reply.message


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_without_a_secret_only_the_own_account_is_served(relay):
    relay.client()
    assert grpc(f"http://{relay.address}{FILE_SYSTEM}/GetStatus", path="/ann").code == 0
    for host in ["127.0.0.1", FIRST_WORKER_HOST]:
        reply = grpc(f"http://{host}:{relay.port}{FILE_SYSTEM}/GetStatus", user=NOBODY)
        assert reply.code == UNAUTHENTICATED and f"uid {NOBODY}" in reply.message


def test_a_client_with_the_secret_survives_restarts_until_the_secret_changes(ann, secret_file):
    secret = secret_file.read_text().strip()
    with Relay(ann, "--secret-file", secret_file) as relay:
        with pytest.raises(exceptions.GoosefsError, match="GOOSEFS_AUTH_USERNAME"):
            relay.client("ann")
        client = relay.client(secret)
        round_trips(client, "/ann/before")
        read_block = f"http://{FIRST_WORKER_HOST}:{relay.port}/com.qcloud.cos.goosefs.grpc.block.BlockWorker/ReadBlock"
        assert grpc(read_block, "-H", "channel-id: unknown").code == UNAUTHENTICATED
        assert not any(secret.encode() in file.read_bytes() for file in [relay.log, *relay.directory.iterdir()])

        relay.restart()
        round_trips(client, "/ann/after")
        relay.process.terminate()
        assert relay.process.wait(60) == 0 and "aborting" not in relay.log.read_text()

        replace_file(secret_file, secrets.token_hex(32))
        relay.restart()
        with pytest.raises(exceptions.GoosefsError, match="secret"):
            client.get_status("/ann")


def test_start_up_errors_name_the_cause(secured, ann, relay, secret_file, tmp_path):
    start = ["relay", "--port", 0, "--dir", tmp_path]
    assert "another --port" in ann.fails("relay", "--port", relay.port, "--dir", tmp_path)
    assert "its own --dir" in ann.fails("relay", "--port", 0, "--dir", relay.directory)
    assert "credential is missing" in secured.user_with({}).fails(*start)
    secret_file.chmod(0o644)
    assert "chmod" in ann.fails(*start, "--secret-file", secret_file)
    replace_file(secret_file, "short")
    assert "16 to 256" in ann.fails(*start, "--secret-file", secret_file)
    (tmp_path / "workers.json").write_text("[{")
    assert "delete it" in ann.fails(*start)


def test_the_write_of_a_killed_client_is_not_committed(secured, relay):
    def active_writes():
        return secured.scrape(secured.ports["worker_web"], "goosefs_worker_active_writes")

    command = [sys.executable, "-c", UNFINISHED_WRITER, relay.address, "/ann/unfinished"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=secured.environment) as writer:
        assert writer.stdout.readline() == b"written\n"
        eventually(lambda: active_writes() == 1, 60, "the start of the write")
        writer.kill()
    eventually(lambda: active_writes() == 0, 60, "the end of the write")
    assert not (secured.store / "ann/unfinished").exists()


@pytest.mark.full
def test_paused_readers_block_nobody_and_are_not_buffered(relay):
    data = pattern(128 * MIB)
    relay.client().write_file("/ann/large", data, write_type=WriteType.MustCache, block_size_bytes=len(data))
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(contextlib.closing(relay.client().open_file("/ann/large"))) for _ in range(4)]
        assert all(reader.read(10) == data[:10] for reader in readers)
        assert relay.client().read_file("/ann/large") == data
        assert relay.memory_bytes() < len(data)
        assert b"".join(iter(lambda: readers[0].read(MIB), b"")) == data[10:]


@pytest.mark.full
def test_thousands_of_concurrent_small_reads_succeed(relay):
    client, data = relay.client(), pattern(MIB)
    client.write_file("/ann/ranges", data, write_type=WriteType.MustCache)
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        assert all(pool.map(lambda n: client.read_range("/ann/ranges", n, 100) == data[n : n + 100], range(5000)))


@pytest.mark.full
def test_clients_learn_of_a_revocation_and_continue_with_a_new_certificate(secured):
    def refusal():
        try:
            client.exists("/carol")
        except exceptions.GoosefsError as error:
            return str(error)

    secured.home("carol")
    with Relay(secured.certificate_user("carol")) as relay:
        client = relay.client()
        round_trips(client, "/carol/before")
        secured.admin.cli("cert", "revoke", secured.authority / "carol.pem")
        assert "revoked" in eventually(refusal, 60, "the revocation")
        secured.authority.issue("carol")
        eventually(lambda: not refusal(), 60, "the new certificate")
        round_trips(client, "/carol/after")


def test_the_relay_follows_the_leader_and_reaches_every_worker(start_group):
    group = start_group(workers=2)
    group.home("ann")
    with Relay(group.token_user("ann")) as relay:
        two_replicas = {f"goosefs.user.file.replication.{key}": "2" for key in ["durable", "durable.min"]}
        client = relay.client(**two_replicas)
        client.write_file("/ann/twice", b"two replicas", write_type=WriteType.AsyncThrough)
        assert all(list((group.directory / name).glob("**/*.data")) for name in group.workers)

        with Load(official_step(client)) as load:
            old = group.leader()
            group.kill(old)
            load.advance()
            group.start_master(old)
            group.caught_up(old)
            group.elect(old)
            load.advance()

        relay.restart()
        round_trips(client, "/ann/restarted")
        assert len(json.loads((relay.directory / "workers.json").read_text())) == 2

        # A new client avoids a worker that has died but is still listed.
        for name, ports in group.workers.items():
            group.processes[name].close()
            assert relay.client().read_file("/ann/twice") == b"two replicas"
            group.start_worker(name, *ports)
