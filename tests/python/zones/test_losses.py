"""A zone, its workers or its route to the store fail."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from launcher import eventually
from zones.conftest import MIB, UNPERSISTED, await_copies, check, fetched_bytes, mounted, put_files, write
from zones.region import CACHE_PER_ZONE, host

pytestmark = pytest.mark.full


class Load:
    """Writes files through a mount, and verifies reads through it and through new clients."""

    def __init__(self, zone, files):
        self.zone = zone
        self.files = files
        self.written = {}

    def run(self, stop):
        with mounted(self.zone, "direct_io") as path:
            while not stop.is_set():
                check(self.zone, self.files, lambda _, keys: b"".join((path / key).read_bytes() for key in keys))
                key = f"{self.zone.name}-{len(self.written)}"
                data = random.Random(key).randbytes(100_000)
                (path / key).write_bytes(data)
                check(self.zone, {key: data})
                self.written[key] = data


def test_the_zone_of_the_leader_is_lost_under_load(start_region):
    region = start_region(CACHE_PER_ZONE)
    a, b, c = region.zones
    a.run("fsadmin", "journal", "quorum", "elect", "-address", f"{host('c', 0)}:9202")
    files = put_files(region, "set", 4, MIB)
    files |= {f"pending{n}": write(c, f"pending{n}", 100_000, *UNPERSISTED) for n in range(6)}
    only_in_c = put_files(region, "late", 4, MIB)
    check(c, only_in_c)
    loads = [Load(a, files), Load(b, files)]
    stop = threading.Event()

    def await_rounds(count):
        goal = max(len(load.written) for load in loads) + count
        eventually(lambda: any(run.done() for run in runs) or all(len(load.written) >= goal for load in loads), 150)

    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(load.run, stop) for load in loads]
        try:
            await_rounds(3)
            c.cut_off()
            await_rounds(5)
        finally:
            stop.set()
    for run in runs:
        run.result()
    written = loads[0].written | loads[1].written
    check(a, only_in_c | written)
    assert all(region.bucket.get(key) == data for key, data in written.items())


def test_other_zones_stand_in_for_the_store_and_for_dead_workers(start_region):
    region = start_region(CACHE_PER_ZONE)
    a, b, c = region.zones
    files = put_files(region, "set", 6, MIB)
    a.run("fs", "distributedLoad", "--zone", "a", "/data/set")
    with b.store.refuse("GetObject", "set/*", status=503, code="ServiceUnavailable"):
        check(b, files)
    cold = put_files(region, "cold", 2, MIB)
    for worker in c.workers:
        worker.close()
    check(c, files | cold | {"new": write(c, "new", MIB)})
    assert fetched_bytes(a, "set") == 6 * MIB


def test_a_drain_hands_the_cache_over_within_its_zone(start_region):
    region = start_region(CACHE_PER_ZONE | {"goosefs.master.worker.list.lifetime": "1s"})
    a, b, _ = region.zones
    files = put_files(region, "set", 10, MIB)
    a.run("fs", "distributedLoad", "--zone", "a,b", "/data/set")
    a.run("fsadmin", "worker", "drain", "--hand-over", "--wait", b.worker_hosts[0])
    b.workers[0].terminate()
    assert b.workers[0].wait(60) == 0
    await_copies(region, files, "ab")
    check(b, files)
    assert fetched_bytes(b, "set") == 10 * MIB
    assert a.report("zones")["crossZone"]["bytes"] == 0
