"""Clients on another host, exempt networks and packet captures. Each test has its own network namespace."""

import collections
import contextlib
import dataclasses
import getpass
import os
import shutil
import socket
import struct
import subprocess

import pytest

from bench import network
from conftest import eventually
from failover.test_silent_clients import CLIENT, HOST, add_host
from s3.gateway import Endpoint, read
from security.credentials import TOKEN_FILE
from security.relay import Relay

NETWORKS = "goosefs.security.plaintext.networks"
OVER_TCP = {"goosefs.user.short.circuit.enabled": "false"}
ETH_P_IP, SO_RCVBUFFORCE, SOL_PACKET, PACKET_STATISTICS = 0x0800, 33, 263, 6
CURL_COULD_NOT_CONNECT = 7


@pytest.fixture(autouse=True)
def private_network():
    if os.geteuid() or not all(map(shutil.which, ["ip", "unshare", "nsenter"])):
        pytest.skip("needs root, ip, unshare and nsenter")
    with network.private():
        yield


@pytest.fixture
def capture(private_network):
    """Returns a function that returns the TCP payload on loopback so far, with each connection's bytes in sequence."""

    def payload():
        streams = collections.defaultdict(bytearray)
        with contextlib.suppress(BlockingIOError):
            while packet := tap.recv(1 << 17, socket.MSG_DONTWAIT):
                segment = packet[(packet[0] & 15) * 4 :]
                streams[segment[:4]] += segment[(segment[12] >> 4) * 4 :]
        _, dropped = struct.unpack("II", tap.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))
        assert dropped == 0
        return b"".join(streams.values())

    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as tap:
        tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 256 << 20)
        tap.bind(("lo", ETH_P_IP))
        yield payload


@pytest.mark.parametrize("mode", ["require", "off"])
def test_a_capture_holds_names_contents_and_secrets_only_without_tls(capture, start_group, tmp_path, mode):
    group, is_secured = start_group(OVER_TCP, mode=mode), mode == "require"
    name, directory, content, user = "merger-plan", "private-store", "the content of the file\n", "annabelle"
    admin = group.admin if is_secured else group.plaintext_user(getpass.getuser())
    ann = group.token_user(user) if is_secured else group.plaintext_user(user)
    ann.site.update(OVER_TCP)
    (tmp_path / directory).mkdir()
    (tmp_path / "source").write_text(content * 10_000)
    admin.cli("ns", "create", "data", tmp_path / directory)
    admin.cli("fs", "chown", user, "/data")
    ann.cli("fs", "copyFromLocal", tmp_path / "source", f"/data/{name}")
    assert ann.cli("fs", "cat", f"/data/{name}") == content * 10_000
    endpoint = Endpoint.create_key(admin.cli, group.start_gateway(), user)
    endpoint = dataclasses.replace(endpoint, certificate=str(group.authority / "ca.pem") if is_secured else None)
    assert read(endpoint.client(), name).decode() == content * 10_000

    texts = [name, directory, content, user, endpoint.key_id, endpoint.secret]
    texts += [ann.site.settings[TOKEN_FILE].read_text().strip()] if is_secured else []
    captured = capture()
    assert len(captured) > 4 * len(content) * 10_000
    assert [text for text in texts if text.encode() in captured] == ([] if is_secured else texts)


def test_another_host_needs_a_credential_unless_its_network_is_exempt(start_group, tmp_path):
    def remotely(user, *arguments):
        command = [*there, group.binary, *arguments, f"-Dgoosefs.master.rpc.addresses={HOST}:{group.ports[0]['rpc']}"]
        done = subprocess.run(command, env=user.site.environment, capture_output=True, text=True, timeout=120)
        return done.stdout + done.stderr

    with contextlib.ExitStack() as stack:
        there = add_host(stack).split()
        on_lan = {f"goosefs.{role}.bind.host": "0.0.0.0" for role in ["master", "worker"]}
        group = start_group(on_lan | {"goosefs.worker.hostname": HOST}, masters=1)
        group.home("ann")
        (tmp_path / "source").write_text("content")
        cat, claimed = ["fs", "cat", "/ann/file"], group.plaintext_user("ann")

        # No certificate names this address.
        remotely(group.token_user("ann"), "fs", "copyFromLocal", tmp_path / "source", "/ann/file")
        assert remotely(group.certificate_user("ann"), *cat) == "content"
        assert "requires TLS" in remotely(claimed, *cat)
        eventually(lambda: [it for it in group.audit(result="UNAUTHENTICATED") if it["address"].startswith(CLIENT)])

        relay = stack.enter_context(Relay(group.admin))
        curl = [*there, "curl", "-qs", "--noproxy", "*", f"http://{HOST}:{relay.port}"]
        assert subprocess.run(curl, timeout=60).returncode == CURL_COULD_NOT_CONNECT

        group.configure({NETWORKS: f"{CLIENT}/32"})
        eventually(lambda: remotely(claimed, *cat) == "content", 60, "the exemption")
        assert "requires TLS" in claimed.fails(*cat)
        assert "superuser must connect with TLS" in remotely(group.plaintext_user("admin"), *cat)
        assert "may not write" in remotely(group.plaintext_user(getpass.getuser()), "fs", "rm", "/ann/file")

        group.configure({NETWORKS: None})
        eventually(lambda: "requires TLS" in remotely(claimed, *cat), 60, "the end of the exemption")
