"""`goosefs.user.short.circuit.enabled` decides whether commands, the gateway and mounts lease a worker's files."""

import getpass
import re

import pytest
from goosefs import WriteType

from conftest import get
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, local_port, read

DATA = b"cached" * 200_000


def through_a_command(cluster, _):
    return cluster.cli("fs", "cat", "/data/f", text=False)


def through_the_gateway(cluster, _):
    return read(Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client(), "f")


def through_a_mount(cluster, enabled):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Mount(cluster, options=f"goosefs.user.short.circuit.enabled={enabled}") as mount:
        return (mount / "f").read_bytes()


@pytest.mark.parametrize("enabled", ["true", "false"])
@pytest.mark.parametrize("read_file", [through_a_command, through_the_gateway, through_a_mount])
def test_the_setting_turns_short_circuit_reads_off(start_cluster, read_file, enabled):
    cluster = start_cluster(environment={"GOOSEFS_USER_SHORT_CIRCUIT_ENABLED": enabled})
    cluster.client().write_file("/data/f", DATA, write_type=WriteType.MustCache)
    assert read_file(cluster, enabled) == DATA
    metrics = get(cluster.ports["worker_web"], "/metrics/prometheus")
    leased = int(re.search(r"^goosefs_worker_lent_blocks\w* (\d+)", metrics, re.MULTILINE)[1])
    assert (leased > 0) == (enabled == "true")
