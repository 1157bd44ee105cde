"""Machine learning libraries on two mounts, which stand for two hosts."""

import json

import pytest

from conftest import eventually
from fuse import tools
from fuse.process import together

# No library may use the network, apart from the loopback interface.
OFFLINE = {
    "HF_HUB_OFFLINE": "1",
    "HF_DATASETS_OFFLINE": "1",
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "GLOO_SOCKET_IFNAME": "lo",
}
pytestmark = pytest.mark.full


@pytest.fixture
def start_hosts(start_scratch, start_process, tmp_path):
    """Starts two processes that can call the functions of training.py, each in its own mount."""
    python, environment = tools.training(), OFFLINE | {"HF_HOME": str(tmp_path / "hf"), "OMP_NUM_THREADS": "1"}

    def start(options=""):
        hosts = [start_process(start_scratch(options), python, environment) for _ in range(2)]
        for host in hosts:
            host.load(str(tools.HERE / "training.py"))
        return hosts

    return start


def test_a_filelock_counter_loses_no_increment(start_hosts):
    a, b = start_hosts()
    a.write_file("counter", b"0")
    together((a, "count_with_filelock", 20), (b, "count_with_filelock", 20))
    assert a.read_file("counter") == b"40"


def test_concurrent_load_dataset_calls_share_a_cache(start_hosts, tmp_path):
    hosts, count = start_hosts(), 50_000
    together(*((host, "import_datasets") for host in hosts))
    for attempt in range(3):
        path = tmp_path / f"{attempt}.jsonl"
        path.write_text("".join(json.dumps({"n": n, "text": f"row {n}"}) + "\n" for n in range(count)))
        assert together(*((host, "sum_dataset", str(path)) for host in hosts)) == [(count, sum(range(count)))] * 2
    assert len(list((hosts[0].mount / "cache").rglob("*.arrow"))) == 3


@pytest.mark.parametrize("rendezvous", ["local", "mount"])
def test_two_ranks_save_and_load_a_distributed_checkpoint(start_hosts, tmp_path, rendezvous):
    """A rendezvous file on the mount also needs locks."""
    hosts = start_hosts()
    paths = [(host.mount if rendezvous == "mount" else tmp_path) / "rendezvous" for host in hosts]
    calls = ((host, "save_and_load_checkpoints", rank, str(paths[rank])) for rank, host in enumerate(hosts))
    assert together(*calls) == [[True, True]] * 2
    assert sorted(hosts[1].listdir("checkpoint")) == [".metadata", "__0_0.distcp", "__1_0.distcp"]


def test_safetensors_exceed_the_spool_and_stay_mapped_while_replaced(start_hosts):
    a, b = start_hosts("goosefs.fuse.spool.quota=16MB")
    a.save_tensors("model.safetensors", 1)
    b.open_tensors("model.safetensors")
    a.save_tensors("next.safetensors", 2)
    a.rename("next.safetensors", "model.safetensors")
    assert b.open_tensors_match(1)
    b.open_tensors("model.safetensors")
    assert b.open_tensors_match(2)


@pytest.mark.parametrize("log", ["log_with_summary_writer", "log_to_open_file"])
def test_tensorboard_follows_a_running_job(start_hosts, log):
    job, board = start_hosts("goosefs.fuse.commit.interval=1s")
    for step in range(1, 4):
        getattr(job, log)(step)
        eventually(lambda step=step: board.logged_steps() == list(range(1, step + 1)), what=f"step {step}")
