"""The faults that the doctor knows. Each `stage` causes one, yields the text that must name it, and repairs it."""

import contextlib
import dataclasses
import itertools
import subprocess
from collections.abc import Callable
from unittest import mock

from conftest import eventually, get
from monitoring.fleet import MIB, SECONDS
from stores.proxy import Proxy

FAULTS = []


@dataclasses.dataclass
class Fault:
    stage: Callable
    # The doctor's category, and whether it exits with 1.
    category: str
    is_problem: bool
    alerts: set[str]
    # The subreport of `fsadmin report` that names the fault too.
    report: str | None = None
    is_quick: bool = False


def fault(category, alerts=(), is_problem=True, **options):
    def add(stage):
        expected = {*alerts, "DoctorFindsProblem"} if is_problem else set(alerts)
        FAULTS.append(Fault(contextlib.contextmanager(stage), category, is_problem, expected, **options))
        return FAULTS[-1].stage

    return add


def is_closed(fleet, n):
    return f'directory_working{{tier="0",medium="SSD",path="{fleet.cache(n)}"}} 0' in (
        get(fleet.workers[n][1], "/metrics") or ""
    )


@fault("storage", ["StorageDirectoryFailed"], report="capacity", is_quick=True)
def full_cache_disk(fleet):
    with fleet.filled("cache0") as fill:
        # The worker evicts, and the other program takes that space too.
        eventually(lambda: fill() or is_closed(fleet, 0), SECONDS, "the directory to be closed")
        yield fleet.cache(0)


@fault("capacity", ["StorageDirectoryShrunk"], is_problem=False, report="capacity")
def crowded_cache_disk(fleet):
    with fleet.filled("cache0", free_bytes=12 * MIB):
        yield fleet.cache(0)


@fault("capacity", ["CacheFullOfUnevictableData"], report="capacity")
def unevictable_data(fleet):
    fleet.run("fs", "mkdir", "/kept")
    for number in itertools.count():
        if not fleet.write(f"/kept/{number}", 4 * MIB, "MUST_CACHE"):
            break
    yield "unpersisted and pinned data"
    fleet.run("fs", "rm", "-R", "/kept")


@fault("capacity", ["MasterDiskNearlyFull"])
def full_master_disk(fleet):
    with fleet.filled("metastores", free_bytes=100 * MIB):
        yield "metastore disk is nearly full"


@fault("servers", ["WorkerLost", "ServerDown"], is_problem=False, report="capacity")
def lost_worker(fleet):
    fleet.processes.pop("worker1").close()
    yield fleet.worker_address(1)
    fleet.start_worker(1)


@fault("servers", ["WorkerCutOff"], report="capacity")
def worker_without_a_route_to_the_store(fleet):
    with Proxy(fleet.bucket.server.port) as route, route.refuse(status=500, code="InternalError"):
        fleet.processes.pop("worker1").close()
        with mock.patch.dict(fleet.environment, HTTP_PROXY=route.endpoint):
            fleet.start_worker(1)
        numbers = itertools.count()

        def write_meets_the_worker():
            assert fleet.write(f"/data/routed-{next(numbers)}", 1000, "THROUGH"), "the other worker takes over"
            return route.requests()

        eventually(write_meets_the_worker, SECONDS, "a refused request")
        yield "cut off from the under store of /data"
    fleet.processes.pop("worker1").close()
    fleet.start_worker(1)


@fault("damage", ["WorkerLost"])
def file_without_a_copy(fleet):
    assert fleet.write("/only-copy", 1000, "MUST_CACHE")
    for n in fleet.WORKERS:
        fleet.processes.pop(f"worker{n}").close()
    yield "/only-copy"
    for n in fleet.WORKERS:
        fleet.start_worker(n)
    fleet.run("fs", "rm", "/only-copy")


def corrupt(fleet, path, write_type):
    """Writes a file, and flips a byte of its cached block, which is too large for a pack."""

    def blocks():
        return {file for n in fleet.WORKERS for file in fleet.disk(f"cache{n}").rglob("*.data")}

    before = blocks()
    assert fleet.write(path, 140_000, write_type)
    (block,) = blocks() - before
    with open(block, "r+b") as file:
        flipped = bytes([file.read(1)[0] ^ 0xFF])
        file.seek(0)
        file.write(flipped)


@fault("damage", ["UnpersistedDataCorrupt"])
def corrupt_only_copy(fleet):
    corrupt(fleet, "/corrupt", "MUST_CACHE")
    assert fleet.attempt("fs", "verify", "/corrupt").returncode == 1
    yield "/corrupt"
    fleet.run("fs", "rm", "/corrupt")


@fault("stores", is_quick=True)
def rejected_credential(fleet):
    with fleet.proxy.refuse():
        yield fleet.bucket.name


@fault("persists", ["PersistsFailing"])
def failing_upload(fleet):
    with fleet.proxy.refuse("PutObject"):
        assert fleet.write("/data/pending", 1000, "MUST_CACHE")
        with contextlib.closing(fleet.spawn("persist", fleet.command(["fs", "persist", "/data/pending"], "cli"))):
            yield "/data/pending"
    fleet.run("fs", "persist", "/data/pending")


@fault("sync", ["ActiveSyncFailing"])
def failing_sync_point(fleet):
    fleet.bucket.put("synced/file")
    fleet.run("fs", "startSync", "/data/synced")
    with fleet.proxy.refuse("ListObjects", "synced/*"):
        yield "/data/synced"
    fleet.run("fs", "stopSync", "/data/synced")


@fault("servers", ["DrainBlocked"], is_problem=False, report="capacity")
def blocked_drain(fleet):
    assert fleet.write("/nowhere-to-go", 1000, "MUST_CACHE")
    for n in fleet.WORKERS:
        fleet.run("fsadmin", "worker", "drain", fleet.worker_address(n))
    yield "drain is blocked"
    for n in fleet.WORKERS:
        fleet.run("fsadmin", "worker", "activate", fleet.worker_address(n))
    fleet.run("fs", "rm", "/nowhere-to-go")


@fault("servers")
def full_audit_disk(fleet):
    with fleet.filled("audit"):
        yield "audit log cannot be written"


@fault("quarantine")
def restore_from_an_older_backup(fleet):
    fleet.run("fsadmin", "backup", "--local", fleet.directory / "backups")
    assert fleet.write("/after-the-backup", 1000, "MUST_CACHE")
    for n in fleet.MASTERS:
        fleet.kill(n)
    for n in fleet.MASTERS:
        source = ["--join"] if n else ["--from-backup", max((fleet.directory / "backups").iterdir())]
        subprocess.run(fleet.command(["formatMaster", "--force", *source], f"master{n}", fleet.master(n)), check=True)
        fleet.start_master(n)
        fleet.leader()
        if n:
            fleet.run("fsadmin", "journal", "quorum", "add", "-address", f"127.0.0.1:{fleet.ports[n]['journal']}")
    yield "Quarantined blocks"
    fleet.run("fsadmin", "quarantine", "drop", "--all")
