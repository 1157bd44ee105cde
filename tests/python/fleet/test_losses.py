"""No command hides the loss of a file."""

import json
import shutil

from goosefs import WriteType

from conftest import eventually
from fleet.conftest import LATE_UPLOADS, MIB, SECONDS, SHORT_LISTS, check_files, content, write_files


def test_forget_lists_a_file_of_which_a_drain_has_copied_other_blocks(start_fleet):
    fleet = start_fleet(2, SHORT_LISTS | {"goosefs.master.worker.timeout": "8s"})
    with fleet.client().create_file("/spread", write_type=WriteType.MustCache, block_size_bytes=MIB) as writer:
        writer.write(content(0, 20 * MIB))
    fleet.worker(1).close()
    fleet.start_workers(2)
    eventually(lambda: fleet.state(1) == "LOST", SECONDS, "the timeout")
    fleet.admin("drain", 0, "--wait")
    refused = fleet.attempt("fsadmin", "worker", "forget", fleet.host(1))
    assert refused.returncode == 1 and "    /spread\n" in refused.stdout
    # That loss does not concern a worker that has handed over all its blocks.
    fleet.stop_worker(0)
    fleet.run("fsadmin", "worker", "forget", fleet.host(0))


def test_the_files_of_a_worker_that_returns_with_an_empty_disk_are_reported(start_fleet):
    fleet = start_fleet(1)
    fleet.client().write_file("/only", content(0), write_type=WriteType.MustCache)
    eventually(lambda: fleet.admin("ls", 0)["unevictableBytes"] > 0, SECONDS, "a heartbeat")
    fleet.stop_worker(0)
    shutil.rmtree(fleet.directory / "worker0")
    fleet.start_workers(0)

    def damaged():
        return [
            file["path"] for file in json.loads(fleet.attempt("fsadmin", "doctor", "damage", "--json").stdout)["damage"]
        ]

    eventually(lambda: damaged() == ["/only"], SECONDS, "the scan")
    assert "no live worker holds block 0" in fleet.attempt("fs", "persist", "/only").stderr


def test_a_copy_of_a_running_worker_is_refused_but_a_worker_may_move(start_fleet):
    fleet = start_fleet(1)
    files = write_files(fleet.client(), "/only", WriteType.MustCache, 4)
    shutil.copytree(fleet.directory / "worker0", fleet.directory / "worker1")
    fleet.spawn_workers(1)
    eventually(lambda: f"a copy of those of {fleet.host(0)}" in fleet.worker(1).log.read_text(), SECONDS, "the refusal")
    check_files(fleet.client(), files)
    fleet.worker(0).close()
    fleet.worker(1).wait_for_http(fleet.workers[1][1])
    check_files(fleet.client(), files)


def test_a_drain_does_not_rely_on_a_replica_that_is_silently_corrupt(start_fleet, tmp_path):
    fleet = start_fleet(2)
    (tmp_path / "source").write_bytes(content(0))
    never = dict.fromkeys(LATE_UPLOADS, "-1") | {"goosefs.user.file.writetype.default": "ASYNC_THROUGH"}
    fleet.run("fs", "copyFromLocal", tmp_path / "source", "/data/twice", settings=never)
    [replica] = fleet.blocks(1)
    with replica.open("r+b") as file:
        file.write(b"corrupt!")
    fleet.admin("drain", 0, "--wait")
    fleet.worker(0).close()
    assert fleet.client().read_file("/data/twice") == content(0)
