"""A worker that receives SIGTERM."""

import concurrent.futures
import itertools

import pytest
from goosefs import WriteType

from conftest import eventually
from fleet.conftest import SECONDS, SHORT_LISTS, check_files, content, write_files, write_pending

LONG_LISTS = {"goosefs.master.worker.list.lifetime": "1h", "goosefs.worker.shutdown.timeout": "1h"}


def test_a_stopping_worker_finishes_its_uploads_moves_nothing_and_returns_with_its_cache(start_fleet, bucket, tmp_path):
    fleet = start_fleet(1)
    files = write_files(fleet.client(), "/data/only", WriteType.MustCache, 4) | write_pending(fleet, tmp_path, 4)
    fleet.start_workers(1)
    fleet.stop_worker(0)
    assert [key for key in bucket.keys() if not key.endswith("/")] == [f"pending/{n}" for n in range(4)]
    assert (fleet.state(0), fleet.admin("ls", 1)["usedBytes"]) == ("STOPPED", 0)
    refused = fleet.attempt("fsadmin", "worker", "forget", fleet.host(0))
    assert refused.returncode == 1 and "    /data/only3\n" in refused.stdout and "pending" not in refused.stdout

    fleet.start_workers(0)
    assert fleet.state(0) == "ACTIVE"
    check_files(fleet.client(), files)


def test_a_stopped_worker_does_not_count_towards_a_requested_replication(start_fleet):
    fleet = start_fleet(2)
    fleet.client().write_file("/data/model", b"weights", write_type=WriteType.Through)
    load = ["fs", "distributedLoad", "--replication", "2", "/data/model"]
    warning = "the replication (2) is limited by the number of live workers (1)"
    assert "is limited" not in fleet.attempt(*load).stderr
    fleet.stop_worker(0)
    loaded = fleet.attempt(*load)
    assert loaded.returncode == 0
    assert warning in loaded.stderr


def test_a_stopping_worker_serves_old_and_new_clients_until_a_second_signal(start_fleet, proxy, tmp_path):
    fleet = start_fleet(2, LONG_LISTS)
    old = fleet.client()
    files = write_files(old, "/data/only", WriteType.MustCache) | write_files(old, "/data/both", WriteType.CacheThrough)
    fleet.worker(0).terminate()
    eventually(lambda: fleet.state(0) == "STOPPING", SECONDS, "the announcement")
    fleet.fail_over()
    assert fleet.state(0) == "STOPPING" and not fleet.admin("ls", 0)["listed"]
    check_files(fleet.client(), files)
    for path in list(files)[::4]:
        fleet.run("fs", "copyToLocal", path, tmp_path / path.split("/")[-1])
        assert (tmp_path / path.split("/")[-1]).read_bytes() == files[path]
    assert proxy.requests("GetObject") == []

    fleet.worker(0).terminate()
    assert fleet.worker(0).wait(SECONDS) == 130


def test_a_stopping_worker_finishes_its_uploads_while_the_other_has_not_registered(start_fleet, bucket, tmp_path):
    fleet = start_fleet(1, SHORT_LISTS | {"goosefs.master.worker.timeout": "1h"})
    write_pending(fleet, tmp_path, 4)
    fleet.start_workers(1)
    with fleet.paused_worker(1):
        fleet.restart_masters()
        eventually(lambda: fleet.state(0) == "ACTIVE", SECONDS, "the registration")
        fleet.worker(0).terminate()
        eventually(lambda: fleet.state(0) != "ACTIVE", SECONDS, "the announcement")
        assert [fleet.state(1), fleet.state(0)] == ["REGISTERING", "STOPPING"]
    assert fleet.worker(0).wait(SECONDS) == 0
    assert [key for key in bucket.keys() if not key.endswith("/")] == [f"pending/{n}" for n in range(4)]


def test_the_last_workers_stop_at_once(start_fleet):
    fleet = start_fleet(2, LONG_LISTS)
    for n in (0, 1):
        fleet.worker(n).terminate()
    assert [fleet.worker(n).wait(SECONDS) for n in (0, 1)] == [0, 0]


def test_the_wait_ends_at_the_shutdown_timeout(start_fleet):
    fleet = start_fleet(2, LONG_LISTS | {"goosefs.worker.shutdown.timeout": "1s"})
    fleet.stop_worker(0)
    assert fleet.state(0) == "STOPPED"


@pytest.mark.full
def test_no_call_of_a_running_official_client_fails_when_a_worker_stops(start_fleet):
    fleet = start_fleet(3, {})
    client = fleet.client()
    files = write_files(client, "/data/stored", WriteType.CacheThrough)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        stopping = pool.submit(fleet.stop_worker, 0)
        for n in itertools.takewhile(lambda _: not stopping.done(), itertools.count()):
            check_files(client, files)
            client.write_file(f"/data/during{n}", content(n), write_type=WriteType.CacheThrough)
        stopping.result()
    check_files(client, files | write_files(client, "/data/after", WriteType.CacheThrough))
