"""The doctor, reports, UI, metrics and alerts name each fault, also after a failover, and then clear."""

import contextlib
import html
import os
import re

import pytest

from conftest import eventually, get
from monitoring.faults import FAULTS, full_cache_disk
from monitoring.fleet import MIB, SECONDS, running_fleet
from monitoring.prometheus import RULES, firing, prometheus, shortened
from web.support import Visitor

PASSED, WARNING, PROBLEM = range(3)


@pytest.fixture(scope="module")
def fleet(tmp_path_factory, moto_server):
    with running_fleet(tmp_path_factory.mktemp("health"), moto_server) as fleet:
        yield fleet


@pytest.fixture(scope="module")
def prometheus_api(tmp_path_factory, fleet):
    directory = tmp_path_factory.mktemp("prometheus")
    with prometheus(directory, fleet.web_ports(), fleet.master_ports(), shortened(RULES)) as api:

        def has_scraped_every_server():
            targets = (api("targets") or {}).get("activeTargets")
            return targets and all(target["health"] == "up" for target in targets)

        # An alert on a counter needs a sample from before the fault.
        eventually(has_scraped_every_server, SECONDS, "the first scrapes")
        yield api


@pytest.fixture
def alerts(request):
    """Prometheus's API in the heavy variant of a test, and otherwise None."""
    return request.getfixturevalue("prometheus_api") if request.param else None


def expect_views(fleet, fault, name, status):
    """Waits until each view gives the fault's category this status, and names the fault unless it has passed."""
    is_named = status != PASSED

    def doctor():
        done = fleet.attempt("fsadmin", "doctor", fault.category)
        return done.stdout and (name in done.stdout, done.returncode) == (is_named, int(status == PROBLEM))

    def summary():
        document = fleet.document("report")
        found = [fault.category in (document[key] or []) for key in ["warnings", "problems"]]
        return document["problems"] is not None and found == [status == WARNING, status == PROBLEM]

    def subreport():
        lines = fleet.run("fsadmin", "report", fault.report).splitlines()
        return any(name in line and re.search(r"^Worker \S+: | LOST ", line) for line in lines) == is_named

    def metric():
        page = get(fleet.ports[fleet.leader()]["web"], "/metrics/doctor") or ""
        return f'goosefs_doctor_status{{category="{fault.category}"}} {status}\n' in page

    def overview():
        page = html.unescape(re.sub("<[^>]+>", "", Visitor.logged_in(fleet).get("/").text))
        return name in page if is_named else "Healthy" in page

    for view in [doctor, summary, *([subreport] if fault.report else []), metric, overview]:
        eventually(view, SECONDS, f"status {status} in the {view.__name__}")


@pytest.mark.parametrize(
    ("fault", "alerts"),
    [pytest.param(it, False, id=it.stage.__name__) for it in FAULTS if it.is_quick]
    + [pytest.param(it, True, id=f"{it.stage.__name__}-alerts", marks=pytest.mark.full) for it in FAULTS],
    indirect=["alerts"],
)
def test_every_view_names_a_fault_across_a_failover_and_clears(fleet, alerts, fault):
    status, fired = PROBLEM if fault.is_problem else WARNING, set()
    # These alerts count events, so they end although the fault lasts.
    lasting = fault.alerts - {"UnpersistedDataCorrupt", "PersistsFailing"}
    with fault.stage(fleet) as name:
        if alerts:
            eventually(lambda: fired.update(firing(alerts)) or fault.alerts <= fired, SECONDS, fault.alerts)
        expect_views(fleet, fault, name, status)
        fleet.fail_over()
        expect_views(fleet, fault, name, status)
        if alerts:
            eventually(lambda: lasting <= firing(alerts).keys(), SECONDS, f"{lasting} after the failover")
    if not alerts:
        # Another master has no recent results of the checks, which saves the wait for new ones.
        fleet.elect((fleet.leader() + 1) % len(fleet.MASTERS))
    expect_views(fleet, fault, name, PASSED)
    assert fleet.document("doctor")["healthy"] and all(get(port, "/readyz") for port in fleet.web_ports())
    if alerts:
        eventually(lambda: not firing(alerts), SECONDS, "all alerts to end")


@pytest.mark.parametrize(
    "alerts", [pytest.param(False, id="views"), pytest.param(True, id="alerts", marks=pytest.mark.full)], indirect=True
)
def test_work_goes_on_while_a_cache_disk_is_full(fleet, alerts):
    objects = {f"stored/{number}": os.urandom(50_000) for number in range(30)}
    fleet.bucket.put_many(objects)

    def cached_bytes(n):
        return sum(file.stat().st_size for file in fleet.disk(f"cache{n}").rglob("*.pack"))

    # This client keeps placing blocks by a worker list from before the fault.
    with fleet.client() as client:
        fleet.bucket.put("first", b"x")
        assert client.read_file("/data/first") == b"x"
        with full_cache_disk(fleet) as directory:
            eventually(lambda: not fleet.document("doctor", "storage")["healthy"], SECONDS, "the leader to know")
            log = (fleet.directory / "worker0.log").read_text()
            assert re.search(f"closed to writes.*{re.escape(directory)}.*full", log)
            assert directory in get(fleet.workers[0][1], "/")
            for key, data in objects.items():
                assert client.read_file(f"/data/{key}") == data
            for command in ["load", "distributedLoad"]:
                fleet.bucket.put_many({f"{command}/{key}": data for key, data in objects.items()})
                fleet.run("fs", command, f"/data/{command}")
                fleet.proxy.clear()
                with fleet.client() as new_client:
                    assert all(new_client.read_file(f"/data/{command}/{key}") == objects[key] for key in objects)
                assert fleet.proxy.requests("GetObject") == []
            for number in range(8):
                assert fleet.write(f"/data/written-{number}", MIB, ["MUST_CACHE", "CACHE_THROUGH"][number % 2])
            if alerts:
                eventually(lambda: directory in firing(alerts).get("StorageDirectoryFailed", ""), SECONDS, "the alert")
            with fleet.filled("cache1") as fill:
                eventually(lambda: fill() or len(fleet.document("doctor", "storage")["storage"]) == 2, SECONDS)
                assert fleet.write("/data/uncached", MIB, "CACHE_THROUGH")
                assert client.read_file("/data/stored/0") == objects["stored/0"]
                failed = fleet.attempt(
                    "fs", "cp", f"file://{__file__}", "/no-space", "-Dgoosefs.user.file.writetype.default=MUST_CACHE"
                )
                assert failed.returncode == 1 and re.search("file system of .*/cache is full", failed.stderr), (
                    failed.stderr
                )

    eventually(lambda: fleet.document("doctor", "storage")["healthy"], SECONDS, "the directories to reopen")
    fleet.bucket.put_many({f"later/{key}": data for key, data in objects.items()})
    fleet.run("fs", "load", "/data/later")
    assert cached_bytes(0) > 0
    for number in range(0, 8, 2):
        fleet.run("fs", "rm", f"/data/written-{number}")


@pytest.mark.full
def test_a_restarted_master_is_ready_only_when_it_has_caught_up(fleet):
    index, standby = "Master_LastAppliedCommitJournalIndex", (fleet.leader() + 1) % len(fleet.MASTERS)
    fleet.kill(standby)
    with fleet.client() as client, contextlib.ExitStack() as cleanup:
        client.mkdir("/backlog")
        cleanup.callback(fleet.run, "fs", "rm", "-R", "/backlog")
        for number in range(500):
            client.mkdir(f"/backlog/{number}")
        target = fleet.metric(fleet.leader(), index)
        fleet.start_master(standby)
        eventually(lambda: get(fleet.ports[standby]["web"], "/readyz"), SECONDS, "readiness")
        assert fleet.metric(standby, index) >= target
