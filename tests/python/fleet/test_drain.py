"""`fsadmin worker drain` and `activate`."""

import json
import subprocess

import pytest
from goosefs import WriteType

from conftest import eventually
from fleet.conftest import MIB, SECONDS, SHORT_LISTS, check_files, content, write_files, write_pending


def test_a_drained_worker_can_be_removed_without_losing_a_file(start_fleet, bucket, proxy, tmp_path):
    fleet = start_fleet(2)
    files = write_files(fleet.client(), "/data/only", WriteType.MustCache) | write_pending(fleet, tmp_path, 24)
    fleet.run("fs", "mkdir", "/data/pinned")
    fleet.run("fs", "pin", "/data/pinned")
    files |= write_files(fleet.client(), "/data/pinned/", WriteType.CacheThrough, 12)
    assert bucket.keys("only") == bucket.keys("pending/1") == []
    fleet.admin("drain", 0)
    fleet.fail_over()

    assert fleet.admin("drain", 0, "--wait")["state"] == "DRAINED"
    assert bucket.keys("only") == [] and bucket.keys("pending/") != [], "only pending uploads reach the store"
    fleet.stop_worker(0)
    assert fleet.state(0) == "STOPPED"
    assert json.loads(fleet.run("fsadmin", "worker", "forget", fleet.host(0), "--json"))["lostFileCount"] == 0
    check_files(fleet.client(), files)
    assert proxy.requests("GetObject", "pinned/*") == []
    assert fleet.attempt("fsadmin", "doctor").returncode == 0


def test_a_drain_lasts_across_restarts_and_keeps_new_blocks_away_until_activation(start_fleet, tmp_path):
    fleet = start_fleet(2)
    assert "no worker is named" in fleet.attempt("fsadmin", "worker", "drain", "elsewhere").stderr
    denied = fleet.attempt(
        "fsadmin", "worker", "drain", fleet.host(0), settings={"goosefs.security.login.username": "ann"}
    )
    assert "superuser" in denied.stderr and fleet.state(0) == "ACTIVE"

    # An open file keeps the worker in the list.
    client = fleet.client()
    with client.create_file("/open", write_type=WriteType.MustCache, block_size_bytes=MIB) as writer:
        writer.write(content("open", 16 * MIB))
        eventually(lambda: fleet.admin("ls", 0)["usedBytes"] > 0, SECONDS, "a block on the worker")
        fleet.admin("drain", 0)
        progress = eventually(lambda: fleet.admin("ls", 0)["progress"], SECONDS, "the first check")
        assert (progress["openFiles"], progress["obstacle"]) == (1, "/open is still being written")
        worker = fleet.admin("ls", 0)
        assert (worker["state"], worker["listed"], worker["weight"]) == ("DRAINING", True, 0)
        files = write_files(fleet.client(), "/official", WriteType.MustCache) | write_pending(fleet, tmp_path)
        assert not any(fleet.host(0) in fleet.run("fs", "location", path) for path in files)
    assert fleet.admin("drain", 0, "--wait")["progress"]["copiedBlocks"] > 0

    fleet.stop_worker(0)
    assert fleet.client().read_file("/open") == content("open", 16 * MIB)
    fleet.start_workers(0)
    eventually(lambda: fleet.state(0) == "DRAINED", SECONDS, "the drain to be confirmed")
    assert fleet.admin("activate", 0)["state"] == "ACTIVE"
    files = write_files(fleet.client(), "/later", WriteType.MustCache)
    assert any(fleet.host(0) in fleet.run("fs", "location", path) for path in files)


def test_a_drained_worker_refuses_the_only_copy_from_a_writer_with_an_old_list(start_fleet):
    fleet = start_fleet(2)
    old = fleet.client()
    fleet.admin("drain", 0, "--wait")
    with pytest.raises(Exception, match="has been drained; write the file again"):
        write_files(old, "/only", WriteType.MustCache)
    assert fleet.admin("ls", 0)["unevictableBytes"] == 0
    check_files(old, write_files(old, "/data/both", WriteType.CacheThrough))


def test_copies_on_other_draining_workers_do_not_count(start_fleet):
    fleet = start_fleet(2)
    files = write_files(fleet.client(), "/only", WriteType.MustCache)
    fleet.admin("drain", 0, "--wait")
    fleet.admin("drain", 1)

    def obstacle(n):
        return (fleet.admin("ls", n)["progress"] or {}).get("obstacle") or ""

    eventually(
        lambda: "no other worker is active" in obstacle(0) and "no other" in obstacle(1), SECONDS, "the obstacle"
    )
    assert fleet.state(0) == fleet.state(1) == "DRAINING"
    check_files(fleet.client(), files)

    fleet.start_workers(2)
    for n in (0, 1):
        fleet.admin("drain", n, "--wait")
        fleet.worker(n).close()
    check_files(fleet.client(), files)


def test_a_drain_names_the_file_that_fits_nowhere_and_fails_if_its_worker_is_lost(start_fleet):
    fleet = start_fleet(1, SHORT_LISTS | {"goosefs.master.worker.timeout": "8s"})
    fleet.client().write_file("/large", content(0, 8 * MIB), write_type=WriteType.MustCache)
    fleet.start_workers(1, quota="4MB")
    command = fleet.command(["fsadmin", "worker", "drain", "--wait", fleet.host(0)], "cli")
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as waiting:
        try:
            assert any(f"cannot copy /large: worker {fleet.host(1)}" in line for line in waiting.stderr)
            fleet.worker(0).close()
            assert "is lost, so its drain cannot finish" in waiting.communicate(timeout=SECONDS)[1]
        finally:
            waiting.kill()
    assert waiting.returncode == 1


def test_a_rolling_restart_with_hand_over_sends_no_read_to_the_store(start_fleet, bucket, proxy):
    fleet = start_fleet(3)
    files = {f"/data/warm/{n}": content(n) for n in range(30)}
    bucket.put_many({path.removeprefix("/data/"): data for path, data in files.items()})
    fleet.run("fs", "load", "/data/warm")
    proxy.clear()
    for n in range(3):
        assert fleet.admin("drain", n, "--hand-over", "--wait")["progress"]["copiedBlocks"] > 0
        fleet.stop_worker(n)
        check_files(fleet.client(), files)
        fleet.start_workers(n)
        fleet.admin("activate", n)
        check_files(fleet.client(), files)
    assert proxy.requests("GetObject") == []


@pytest.mark.full
def test_a_block_that_arrives_by_an_old_worker_list_is_copied_before_the_drain_ends(start_fleet):
    fleet = start_fleet(2, {})
    old = fleet.client()
    fleet.admin("drain", 0)
    eventually(lambda: not fleet.admin("ls", 0)["listed"], SECONDS, "the worker to leave the list")
    files = write_files(old, "/late", WriteType.MustCache)
    check_files(fleet.client(), files)
    assert fleet.admin("drain", 0, "--wait")["progress"]["copiedBlocks"] > 0
    fleet.worker(0).close()
    check_files(old, files)
