"""All reports agree about a worker that is lost, also after the masters restart, until it is forgotten."""

import json
import subprocess
import urllib.error
import urllib.request

import pytest

from conftest import Group, eventually, free_ports, get

SECONDS = 90


class ImpatientGroup(Group):
    def settings(self, home):
        return super().settings(home) | {"goosefs.master.worker.timeout": "5s"}

    def admin(self, *words):
        """Runs fsadmin, which may fail."""
        return subprocess.run(self.command(["fsadmin", *words], "cli"), capture_output=True, text=True, check=False)

    def doctor(self, category):
        done = self.admin("doctor", category, "--json")
        return done.returncode, json.loads(done.stdout)[category]

    def lost(self):
        """Returns the number of lost workers in the summary, the capacity report, the doctor and the metrics."""
        return [
            json.loads(self.run("fsadmin", "report", "--json"))["lostWorkers"],
            len(json.loads(self.run("fsadmin", "report", "capacity", "--lost", "--json"))["workers"]),
            len(self.doctor("servers")[1]["lostWorkers"]),
            self.metric(self.leader(), "Cluster_LostWorkers"),
        ]

    def kill_worker(self):
        self.processes.pop("worker").close()


@pytest.fixture
def fleet(tmp_path):
    group = ImpatientGroup(tmp_path)
    try:
        yield group.start()
    finally:
        group.stop()


def test_a_lost_worker_and_its_files_are_reported_until_it_is_forgotten(fleet):
    address = f"127.0.0.1:{fleet.worker_ports[0]}"
    for name, write_type in [("cached", "MUST_CACHE"), ("stored", "CACHE_THROUGH")]:
        fleet.run("fs", "cp", f"file://{__file__}", f"/{name}", f"-Dgoosefs.user.file.writetype.default={write_type}")
    assert "no worker is named" in fleet.admin("worker", "forget", "elsewhere").stderr

    def damaged():
        return [file["path"] for file in fleet.doctor("damage")[1]]

    for step in [fleet.kill_worker, fleet.restart_masters]:
        step()
        eventually(lambda: fleet.lost() == [1] * 4 and damaged() == ["/cached"], SECONDS, "the loss to be reported")
        assert fleet.doctor("servers")[0] == fleet.doctor("damage")[0] == 1
        capacity = json.loads(fleet.run("fsadmin", "report", "capacity", "--json"))
        assert [worker["state"] for worker in capacity["workers"]] == ["LOST"] and capacity["directories"] == []
        assert json.loads(fleet.run("fsadmin", "report", "cache", "--json"))["workers"] == []

    refused = fleet.admin("worker", "forget", address)
    assert refused.returncode == 1 and "    /cached\n" in refused.stdout and fleet.lost() == [1] * 4
    forced = json.loads(fleet.admin("worker", "forget", "127.0.0.1", "--force", "--json").stdout)
    assert forced == {"forgotten": [address], "lostFiles": ["/cached"], "lostFileCount": 1}
    assert fleet.lost() == [0] * 4
    fleet.restart_masters()
    assert "no worker is named" in fleet.admin("worker", "forget", address).stderr

    fleet.start_worker("worker", *fleet.worker_ports)
    assert __doc__ in fleet.run("fs", "cat", "/cached")


def test_forgetting_a_worker_does_not_list_the_pending_uploads_of_another(fleet):
    settings = {
        "goosefs.user.file.writetype.default": "ASYNC_THROUGH",
        "goosefs.user.file.persistence.initial.wait.time": "1h",
        "goosefs.user.file.replication.durable": 1,
        "goosefs.user.file.replication.durable.min": 1,
    }
    fleet.run("fs", "cp", f"file://{__file__}", "/pending", settings=settings)
    rpc, web = free_ports(2)
    fleet.start_worker("empty", rpc, web)
    fleet.processes.pop("empty").close()
    fleet.kill_worker()
    eventually(lambda: fleet.lost() == [2] * 4, SECONDS, "both workers to be lost")
    assert fleet.admin("worker", "forget", f"127.0.0.1:{rpc}").stdout == f"Forgot 127.0.0.1:{rpc}.\n"
    assert fleet.lost() == [1] * 4
    assert "    /pending\n" in fleet.admin("worker", "forget", "127.0.0.1").stdout


def test_a_worker_without_masters_is_not_ready_and_says_why(fleet):
    web = fleet.worker_ports[1]
    for n in fleet.MASTERS:
        fleet.kill(n)
    eventually(lambda: get(web, "/readyz") is None, SECONDS, "the worker to notice")
    with pytest.raises(urllib.error.HTTPError) as failure:
        urllib.request.urlopen(f"http://127.0.0.1:{web}/readyz")
    assert failure.value.code == 503 and b"no master accepts this worker: " in failure.value.read()
    for n in fleet.MASTERS:
        fleet.start_master(n)
    eventually(lambda: get(web, "/readyz"), SECONDS, "the worker to be ready again")
