"""A server that cannot reach the store gets no work on it, unless no server can."""

import itertools
from unittest import mock

import pytest
from goosefs import WriteType
from goosefs.exceptions import GoosefsError

from conftest import eventually
from fleet.conftest import ONE_REPLICA, SECONDS, check_files, content, write_files
from stores.proxy import Proxy

pytestmark = pytest.mark.full

OUTAGE = {"status": 500, "code": "InternalError"}
THROUGH = {"goosefs.user.file.writetype.default": "THROUGH"}


def doctor(fleet):
    return fleet.attempt("fsadmin", "doctor", "servers").stdout


@pytest.mark.parametrize("is_silent", [False, True], ids=["errors", "silence"])
def test_others_take_over_from_a_cut_off_worker_until_it_recovers(start_fleet, s3_server, bucket, tmp_path, is_silent):
    fleet = start_fleet(2)
    source = tmp_path / "source"
    source.write_bytes(content(0))
    numbers = itertools.count()

    def upload():
        return fleet.attempt("fs", "copyFromLocal", source, f"/data/{next(numbers)}", settings=THROUGH).returncode == 0

    with Proxy(s3_server.port) as route:
        with mock.patch.dict(fleet.environment, HTTP_PROXY=route.endpoint):
            fleet.start_workers(2)
        only_copies = write_files(fleet.client(), "/only", WriteType.MustCache)
        eventually(lambda: upload() and route.requests(), SECONDS, "an upload through the third worker")
        with route.hold() if is_silent else route.refuse(**OUTAGE) as fault:

            def meets_the_fault():
                assert upload(), "the command repeats the upload through another worker"
                return fault.requests

            eventually(meets_the_fault, SECONDS, "the upload that meets the fault")
            eventually(lambda: f"{fleet.workers[2][0]}: it is cut off" in doctor(fleet), SECONDS, "the verdict")
            assert fleet.attempt("fsadmin", "doctor", "servers").returncode != 0
            assert all(upload() for _ in range(12))
            client = fleet.client(**ONE_REPLICA)
            check_files(client, only_copies | write_files(client, "/data/through", WriteType.Through))
            later = write_files(client, "/data/later", WriteType.AsyncThrough)
            eventually(lambda: len(bucket.keys("later")) == len(later), SECONDS, "the background uploads")
        eventually(lambda: "cut off" not in doctor(fleet), SECONDS, "the recovery")
        route.clear()
        eventually(lambda: upload() and route.requests("PutObject"), SECONDS, "an upload through the third worker")


def test_an_outage_of_the_store_shuts_out_no_worker(start_fleet, proxy):
    fleet = start_fleet(3)
    writer = fleet.client().create_file("/data/file", write_type=WriteType.Through)
    with proxy.refuse(**OUTAGE):
        with pytest.raises(GoosefsError):
            writer.close()
        for n in range(3):
            log = fleet.worker(n).log
            eventually(lambda log=log: "a probe of an under store failed" in log.read_text(), SECONDS, "a probe")
    write_files(fleet.client(), "/data/after", WriteType.Through)
    assert not any("a worker is cut off" in fleet.processes[f"master{n}"].log.read_text() for n in fleet.MASTERS)


@pytest.mark.parametrize("path", ["/data/file", "/data"], ids=["lookup", "listing"])
def test_a_call_that_waits_on_a_cut_off_leader_moves_to_its_successor(start_fleet, s3_server, bucket, path):
    bucket.put("file")
    fleet = start_fleet(1, endpoint=s3_server.endpoint)
    n = (fleet.leader() + 1) % 3
    with Proxy(s3_server.port) as route:
        fleet.kill(n)
        with mock.patch.dict(fleet.environment, HTTP_PROXY=route.endpoint):
            fleet.start_master(n)
        fleet.caught_up(n)
        fleet.elect(n)
        with route.hold():
            assert "/data/file" in fleet.run("fs", "ls", path)
            assert fleet.leader() != n
            eventually(lambda: "cannot reach an under store" in doctor(fleet), SECONDS, "the verdict")
        eventually(lambda: "cannot reach" not in doctor(fleet), SECONDS, "the recovery")
