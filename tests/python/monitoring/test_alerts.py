"""The alerts without a row in `faults` fire on a real cluster too. Only their durations and ranges are shortened."""

import concurrent.futures
import contextlib
import getpass
import itertools
import os
import re
import threading
import time
from pathlib import Path
from unittest import mock

import botocore.exceptions
import pytest

from conftest import eventually, free_ports, get
from fuse.mount import Mount, why_unavailable
from monitoring.faults import FAULTS, corrupt
from monitoring.fleet import SECONDS, running_fleet
from monitoring.prometheus import RULES, firing, prometheus, shortened
from preload import compile_library
from s3.gateway import Endpoint, proxy_process, read
from web.support import Visitor

# Only a bug in the master causes drift, so alerts_test.yml tests its rule with synthetic samples.
NOT_STAGED = {"BlockLocationDrift"}
# security/test_expiry.py causes these alerts.
STAGED = {"CertificateExpiring", "SecurityReloadFailed", "AuthenticationFailures"}
# The long election timeout lets a commit take seconds, and the short queueing limit lets one client overload a master.
SETTINGS = {"goosefs.master.embedded.journal.election.timeout": "4s", "goosefs.master.overload.wait": "20ms"}
MUST_CACHE = {"goosefs.user.file.writetype.default": "MUST_CACHE"}
STALLED_SYNC = Path(__file__).parents[3] / "crates/tools/testkit/src/stalled_sync.c"


def stages(*alerts):
    STAGED.update(alerts)
    return pytest.mark.full


@pytest.fixture(scope="module")
def fleet(tmp_path_factory, moto_server):
    with running_fleet(tmp_path_factory.mktemp("alerts"), moto_server, SETTINGS) as fleet:
        yield fleet


@contextlib.contextmanager
def watching(fleet, directory, *ports):
    """Yields a function that repeats `action` until an alert fires. No alert fires at the start or at the end."""
    ports = [*fleet.web_ports(), *ports]
    with prometheus(directory, ports, rules=shortened(RULES)) as api:

        def is_quiet():
            scraped = (api("query", query="count_over_time(up[1m]) >= 3") or {}).get("result", [])
            return len(scraped) == len(ports) and not firing(api)

        def fires(alert, action=lambda: None):
            eventually(lambda: (action(), alert in firing(api))[1], 3 * SECONDS, alert)

        eventually(is_quiet, SECONDS, "a quiet start")
        yield fires
        eventually(is_quiet, SECONDS, "all alerts to end")


def standbys(fleet):
    leader = fleet.leader()
    return [n for n in fleet.MASTERS if n != leader]


def mkdir(fleet):
    fleet.run("fs", "mkdir", f"/{os.urandom(8).hex()}")


@contextlib.contextmanager
def callers(count, call):
    """Repeats `call` with a new number on `count` threads, whether it fails or not."""
    stop, numbers = threading.Event(), itertools.count()

    def repeat():
        while not stop.is_set():
            with contextlib.suppress(Exception):
                call(next(numbers))

    with concurrent.futures.ThreadPoolExecutor(count) as threads:
        for _ in range(count):
            threads.submit(repeat)
        try:
            yield
        finally:
            stop.set()


@stages("NoLeader", "ServerDown")
def test_a_lost_majority(fleet, tmp_path):
    with watching(fleet, tmp_path) as fires:
        leader, lost = fleet.leader(), standbys(fleet)
        for n in lost:
            fleet.kill(n)
        fires("NoLeader")
        fires("ServerDown")
        assert get(fleet.ports[leader]["web"], "/readyz") is None
        for n in lost:
            fleet.start_master(n)


@stages("MasterLagging")
def test_a_standby_that_the_leader_cannot_reach(fleet, tmp_path):
    with watching(fleet, tmp_path) as fires:
        n = standbys(fleet)[0]
        fleet.kill(n)
        misbound = fleet.master(n) | {"goosefs.master.embedded.journal.bind.host": "127.0.0.2"}
        fleet.spawn(f"master{n}", fleet.command(["master"], f"master{n}", misbound))
        try:
            mkdir(fleet)
            fires("MasterLagging")
            # The shortened alert can fire before the leader has missed the standby for an election timeout.
            unavailable = eventually(lambda: fleet.document("doctor", "servers")["servers"]["unavailableMasters"])
            assert unavailable == [f"127.0.0.1:{fleet.ports[n]['journal']}"]
            assert get(fleet.ports[n]["web"], "/readyz") is None
        finally:
            fleet.kill(n)
            fleet.start_master(n)


@pytest.fixture
def library(tmp_path):
    """A preloaded library that blocks every sync while the file `$STALL_FILE` exists."""
    return compile_library(STALLED_SYNC, tmp_path)


@stages("WorkerDiskSlow")
def test_a_worker_with_a_stalled_disk(tmp_path_factory, tmp_path, moto_server, library):
    stall = tmp_path / "stall"
    with running_fleet(tmp_path_factory.mktemp("slow"), moto_server) as fleet:
        # The third cache is no tmpfs, whose writes are not timed.
        fleet.workers.append(free_ports(2))
        with mock.patch.dict(fleet.environment, LD_PRELOAD=str(library), STALL_FILE=str(stall)):
            fleet.start_worker(2)
        with watching(fleet, tmp_path) as fires, callers(1, lambda n: fleet.write(f"/any-{n}", 100, "MUST_CACHE")):
            stall.touch()
            try:
                fires("WorkerDiskSlow")
                doctor = fleet.attempt("fsadmin", "doctor", "servers")
                assert doctor.returncode != 0
                assert f"{fleet.worker_address(2)}: a cache disk is stalled" in doctor.stdout
                for n in range(12):
                    fleet.run("fs", "cp", f"file://{library}", f"/elsewhere-{n}", settings=MUST_CACHE)
            finally:
                stall.unlink()


@stages("MasterImpaired")
def test_a_standby_with_a_stalled_disk(fleet, tmp_path, library):
    stall = tmp_path / "stall"
    n = standbys(fleet)[0]
    fleet.kill(n)
    command = fleet.command(["master"], f"master{n}", fleet.master(n))
    fleet.spawn(f"master{n}", ["env", f"LD_PRELOAD={library}", f"STALL_FILE={stall}", *command])
    eventually(lambda: get(fleet.ports[n]["web"], "/readyz"), SECONDS, "the standby to return")
    with watching(fleet, tmp_path) as fires:
        stall.touch()
        try:
            mkdir(fleet)
            fires("MasterImpaired")
            visitor = Visitor.logged_in(fleet)
            eventually(lambda: "journal disk is stalled" in visitor.get("/").text, SECONDS, "the UI")
        finally:
            stall.unlink()


@stages("CommitsSlow")
def test_standbys_that_stall(fleet, tmp_path):
    def commit_during_a_stall():
        stalled = standbys(fleet)
        for n in stalled:
            fleet.pause(n)
        with concurrent.futures.ThreadPoolExecutor() as threads:
            threads.submit(mkdir, fleet)
            time.sleep(2.5)
            for n in stalled:
                fleet.resume(n)

    with watching(fleet, tmp_path) as fires:
        fires("CommitsSlow", commit_during_a_stall)


@stages("MasterOverloaded")
def test_more_callers_than_the_master_can_serve(fleet, tmp_path):
    with watching(fleet, tmp_path) as fires, fleet.client() as client:
        with callers(200, lambda number: client.mkdir(f"/busy/{number}/" + "a/" * 50, recursive=True)):
            fires("MasterOverloaded")


@stages("AuditRecordsLost")
def test_an_audit_disk_that_stays_full(fleet, tmp_path):
    # JSON needs six bytes for each of these characters, so fewer calls fill the queue.
    long_path = "/" + "/".join(["\x01" * 250] * 16)
    with watching(fleet, tmp_path) as fires, fleet.client() as client:
        with fleet.filled("audit"), callers(4, lambda _: client.rename(long_path, long_path + "y")):
            fires("AuditRecordsLost")


@stages("DiskCorruptsData")
def test_a_corrupt_copy_of_a_stored_file(fleet, tmp_path):
    with watching(fleet, tmp_path) as fires, fleet.client() as client:
        corrupt(fleet, "/data/stored", "CACHE_THROUGH")
        assert client.read_file("/data/stored") == fleet.bucket.get("stored")
        fires("DiskCorruptsData")


@stages("StoreReadsFailing")
def test_a_store_that_refuses_reads(fleet, tmp_path):
    fleet.bucket.put("refused", b"x")
    with watching(fleet, tmp_path) as fires, fleet.proxy.refuse("GetObject"):
        fires("StoreReadsFailing", lambda: fleet.attempt("fs", "cat", "/data/refused"))


@stages("ServingStaleMetadata")
def test_a_store_that_refuses_rechecks(fleet, tmp_path):
    fleet.bucket.put("stale", b"x")
    fleet.run("fs", "stat", "/data/stale")
    fleet.run("ns", "setPolicy", "--freshness", "100ms", "data")
    with watching(fleet, tmp_path) as fires, fleet.proxy.refuse():
        fires("ServingStaleMetadata", lambda: fleet.run("fs", "stat", "/data/stale"))
    fleet.run("ns", "unsetPolicy", "data")


@stages("GatewayErrors")
def test_a_gateway_that_cannot_read(fleet, tmp_path):
    corrupt(fleet, "/data/for-s3", "MUST_CACHE")
    with proxy_process(fleet, fleet.address) as (_, port), watching(fleet, tmp_path, port) as fires:
        s3 = Endpoint.create_key(fleet.cli, port, getpass.getuser()).client()

        def fail():
            with pytest.raises(botocore.exceptions.ClientError):
                read(s3, "for-s3")

        fires("GatewayErrors", fail)
        fleet.run("fs", "rm", "/data/for-s3")


@stages("MountErrors")
def test_a_mount_that_cannot_read(fleet, tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    corrupt(fleet, "/data/for-fuse", "MUST_CACHE")
    with Mount(fleet) as mount, watching(fleet, tmp_path, mount.port) as fires:
        fires("MountErrors", lambda: mount.sh("! cat for-fuse"))
        fleet.run("fs", "rm", "/data/for-fuse")


def test_every_shipped_alert_has_a_test():
    staged = STAGED.union(*(fault.alerts for fault in FAULTS))
    assert set(re.findall(r"alert: GooseFS(\w+)", RULES)) == staged | NOT_STAGED
