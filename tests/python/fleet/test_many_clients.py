"""Derived limits, the limit on connections, and a gateway with more downloads than memory."""

import getpass
import resource
import subprocess
from pathlib import Path

import pytest

from conftest import eventually
from fleet.conftest import MIB, content
from fleet.crowd import failed_downloads, idle_connections
from s3.gateway import Endpoint, local_port, read
from stores.s3 import clean_environment

MASTER_LIMIT = "goosefs.master.rpc.connections.max"
WORKER_LIMIT = "goosefs.worker.rpc.connections.max"


def test_get_conf_follows_the_file_limit_but_the_manual_does_not(local):
    def run(files, *arguments):
        command = ["prlimit", f"--nofile={files}", local.binary, *arguments]
        return subprocess.check_output(command, env=clean_environment(), text=True)

    assert run(1000, "getConf", MASTER_LIMIT) == "500\n"
    assert run(600, "getConf", MASTER_LIMIT, f"-D{MASTER_LIMIT}=auto") == "300\n"
    assert run(600, "getConf", MASTER_LIMIT, f"-D{MASTER_LIMIT}=7") == "7\n"
    assert run(600, "docs", "settings") == run(1000, "docs", "settings")


@pytest.mark.full
def test_commands_work_beside_15000_idle_connections(start_local):
    if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 20_000:
        pytest.skip("the hard limit on open files is below 20,000")
    cluster = start_local()
    with idle_connections(cluster.ports["rpc"], 15_000) as refused:
        assert refused == 0
        cluster.cli("fs", "ls", "/")


def test_a_full_master_names_its_setting_and_admits_doctor(start_local):
    cluster = start_local({MASTER_LIMIT: 20})
    with idle_connections(cluster.ports["rpc"], 100) as refused:
        assert refused >= 80
        doctor = cluster.run("fsadmin", "doctor", "servers")
        assert doctor.returncode == 1 and MASTER_LIMIT in doctor.stdout
        assert cluster.output().count(f"raise {MASTER_LIMIT}") == 1
        with idle_connections(cluster.ports["rpc"], 100, source="127.0.0.1"):
            assert MASTER_LIMIT in cluster.run("fs", "ls", "/").stderr
    cluster.cli("fs", "ls", "/")


def test_doctor_names_the_setting_of_a_full_worker(start_local):
    cluster = start_local({WORKER_LIMIT: 5})
    with idle_connections(cluster.ports["worker"], 6) as refused:
        assert refused == 1
        eventually(lambda: WORKER_LIMIT in cluster.cli("fsadmin", "doctor", "servers"))


def connections_to(port):
    """Returns the source addresses of the established connections to a loopback port."""
    established = "01"
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
    return {source for _, source, target, state, *_ in rows if (target, state) == (f"0100007F:{port:04X}", established)}


def test_each_user_of_a_gateway_reuses_one_connection_to_a_worker(start_cluster, bucket):
    bucket.put("f", b"data")
    cluster = start_cluster({"goosefs.user.short.circuit.enabled": "false"})
    cluster.cli("fs", "distributedLoad", "/data")
    users = [Endpoint.create_key(cluster.cli, local_port(cluster), f"user{n}").client() for n in range(4)]
    before = connections_to(cluster.ports["worker"])
    seen = set()
    for user in users * 3:
        assert read(user, "f") == b"data"
        seen |= connections_to(cluster.ports["worker"])
    assert len(seen - before) == len(users)


def test_downloads_beyond_the_memory_budget_wait_instead_of_failing(start_cluster, bucket):
    data = content(0, 33 * MIB)
    bucket.put("model", data)
    cluster = start_cluster({"goosefs.proxy.s3.memory.size": "32MB"})
    cluster.cli("fs", "distributedLoad", "/data")
    gateway = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser())
    assert failed_downloads([gateway.client() for _ in range(8)], "model", data) == []
    eventually(lambda: gateway.metric("reserved_bytes") == 0)
