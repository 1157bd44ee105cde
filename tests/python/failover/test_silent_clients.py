"""A worker drops the streams of a client whose host has vanished, and keeps those of a client that is only slow."""

import contextlib
import json
import os
import random
import shutil
import subprocess
import sys

import pytest

from bench import network
from conftest import Local, eventually, get

HOST, CLIENT = "10.77.0.1", "10.77.0.2"
SECONDS = 120
# More than the sockets' buffers hold.
CONTENT_BYTES = 60 << 20
IDLE_WRITER = """
import goosefs, sys
properties = {"goosefs.master.rpc.addresses": sys.argv[1], "goosefs.security.login.username": "root"}
client = goosefs.Goosefs(goosefs.Config(sys.argv[1], properties=properties))
writer = client.create_file("/new", write_type=goosefs.WriteType.MustCache)
writer.write(bytes(4 << 20))
sys.stdin.read()
"""


class LocalOnLan(Local):
    def settings(self):
        hosts = {"hostname": HOST, "bind.host": "0.0.0.0"}
        roles = ["master", "worker"]
        return super().settings() | {f"goosefs.{role}.{key}": host for role in roles for key, host in hosts.items()}

    def active(self, streams):
        return json.loads(get(self.ports["worker_web"], "/metrics/json"))[f"active_{streams}"]


def run(command):
    subprocess.run(command.split(), check=True)


def start(stack, command, **options):
    process = stack.enter_context(subprocess.Popen(command, **options))
    stack.callback(process.kill)
    return process


def add_host(stack):
    """Connects a new network namespace to this one, and returns the prefix of commands that run there."""
    holder = start(stack, ["unshare", "--net", "cat"], stdin=subprocess.PIPE)
    namespace = f"/proc/{holder.pid}/ns/net"
    eventually(lambda: os.readlink(namespace) != os.readlink("/proc/thread-self/ns/net"))
    there = f"nsenter --net={namespace}"
    run(f"ip link add near type veth peer name far netns {holder.pid}")
    for prefix, link, address in [("", "near", HOST), (there, "far", CLIENT)]:
        run(f"{prefix} ip addr add {address}/24 dev {link}")
        run(f"{prefix} ip link set {link} up")
    return there


@pytest.mark.full
def test_streams_of_a_vanished_client_are_released(tmp_path):
    if os.geteuid() or not all(map(shutil.which, ["ip", "unshare", "nsenter"])):
        pytest.skip("needs root, ip, unshare and nsenter")
    content = random.Random(0).randbytes(CONTENT_BYTES)
    (tmp_path / "source").write_bytes(content)
    with network.private(), contextlib.ExitStack() as stack:
        there = add_host(stack)
        cluster = LocalOnLan(tmp_path / "cluster")
        stack.callback(cluster.stop)
        cluster.start().cli("fs", "copyFromLocal", tmp_path / "source", "/file")
        address = f"{HOST}:{cluster.ports['rpc']}"
        flags = [f"-Dgoosefs.master.rpc.addresses={address}", "-Dgoosefs.user.short.circuit.enabled=false"]
        cat = [cluster.binary, "fs", "cat", "/file", *flags]

        # Nothing reads the output, so both readers stall.
        slow = start(stack, cat, stdout=subprocess.PIPE)
        assert slow.stdout.read(1) == content[:1]
        vanishing = start(stack, [*there.split(), *cat], stdout=subprocess.PIPE)
        assert vanishing.stdout.read(1) == content[:1]
        start(stack, [*there.split(), sys.executable, "-c", IDLE_WRITER, address], stdin=subprocess.PIPE)
        eventually(lambda: cluster.active("reads") == 2 and cluster.active("writes") > 0, SECONDS, "open streams")

        run(f"{there} ip addr flush dev far")
        eventually(lambda: cluster.active("reads") < 2 and cluster.active("writes") == 0, SECONDS, "the release")
        assert cluster.active("reads") == 1
        assert slow.stdout.read() == content[1:]
