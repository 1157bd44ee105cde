"""Loaders and writers through a worker restart and a failover."""

import random

import pytest
from goosefs_io import GooseFileSystem

from package import scenarios

pytestmark = pytest.mark.full


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_loader_survives_a_worker_restart_and_a_failover(data_python, group, method):
    url = f"gfs://{group.addresses('rpc')}/samples"
    with scenarios.start("training.epochs_with_pauses", url, method, python=data_python) as process:
        assert process.stdout.readline() == "paused\n"
        group.processes["worker"].close()
        print(file=process.stdin, flush=True)
        group.start_worker("worker", *group.worker_ports)
        assert process.stdout.readline() == "paused\n"
        group.kill(group.leader())
        assert scenarios.finish(process) == "done"


def test_open_files_survive_a_worker_restart_and_a_failover(group):
    fs = GooseFileSystem(group.addresses("rpc"))
    content = random.randbytes(24 << 20)
    fs.pipe("/source", content)
    with fs.open("/source") as source, fs.open("/target", "wb") as target:
        target.write(source.read(6 << 20))
        group.processes["worker"].close()
        group.start_worker("worker", *group.worker_ports)
        target.write(source.read(6 << 20))
        group.kill(group.leader())
        target.write(source.read())
    assert fs.cat("/target") == content


def test_an_outage_does_not_look_like_missing_files(own_local):
    fs = GooseFileSystem(own_local.address, {"goosefs.user.master.polling.timeout": "1s"})
    own_local.kill()
    for call in [fs.exists, fs.isfile, fs.isdir, fs.find, fs.glob]:
        with pytest.raises(ConnectionError, match="no master"):
            call("/dir/*")
    with pytest.raises(ConnectionError, match="no master"):
        fs.cat([f"/{number}" for number in range(1000)], on_error="omit")
