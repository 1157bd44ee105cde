"""Each zone caches for itself. The links' counters and the store's log are the judges."""

import contextlib
import getpass
import json
import re
import shlex
import sys

import pytest

from hadoop import junit
from launcher import eventually
from package.staging import stage
from s3 import gateway
from zones.conftest import MIB, UNPERSISTED, await_copies, cat, check, fetched_bytes, mounted, put_files, write
from zones.region import CACHE_PER_ZONE, WORKERS_PER_ZONE

QUOTA = "goosefs.worker.tieredstore.level0.dirs.quota"
BATCH_READER = """
import sys, goosefs_io
files = goosefs_io.GooseFileSystem().cat(sys.argv[1:])
sys.stdout.buffer.writelines(files[path] for path in sorted(files))
"""
OFFICIAL_READER = """
import getpass, sys, goosefs
masters = sys.argv[1]
properties = {"goosefs.master.rpc.addresses": masters, "goosefs.security.login.username": getpass.getuser()}
client = goosefs.Goosefs(goosefs.Config(masters.split(",")[0], properties=properties))
sys.stdout.buffer.writelines(map(client.read_file, sys.argv[2:]))
"""


def through_mount(zone, keys):
    with mounted(zone) as path:
        return b"".join((path / key).read_bytes() for key in keys)


def through_gateway(zone, keys):
    settings = {"goosefs.zone": zone.name, "goosefs.user.short.circuit.enabled": "false"}
    with zone.entered(), gateway.proxy_process(zone.region, zone.region.address, settings) as (_, port):
        # The gateway acts for this user with a client of its own.
        user = f"not-{getpass.getuser()}"
        zone.run("fs", "chmod", "-R", "755", "/data")
        client = gateway.Endpoint.create_key(zone.run, port, user).client()
        return b"".join(gateway.read(client, key) for key in keys)


def through_python(zone, keys):
    command = [sys.executable, "-c", BATCH_READER, *(f"/data/{key}" for key in keys)]
    stage()
    return zone.execute(command, PYTHONPATH=":".join(sys.path))


def through_jar(zone, keys):
    java = [word for word in junit.command() if word != "-Xcheck:jni"]
    shell = ["org.apache.hadoop.fs.FsShell", f"-Dfs.gfs.impl={junit.PACKAGE}.FileSystem", f"-Dgoosefs.zone={zone.name}"]
    master = zone.region.address.split(",")[0]
    return zone.execute([*java, *shell, "-cat", *(f"gfs://{master}/data/{key}" for key in keys)])


def through_official_client(zone, keys):
    return zone.execute([sys.executable, "-c", OFFICIAL_READER, zone.region.address, *(f"/data/{key}" for key in keys)])


@pytest.mark.parametrize(
    "read", [cat, through_mount, through_gateway, through_python, pytest.param(through_jar, marks=pytest.mark.full)]
)
def test_a_zone_fetches_once_and_no_file_crosses(region, read):
    a, b, c = region.zones
    name = read.__name__
    files = put_files(region, name, 4, 4 * MIB)
    check(a, files)
    await_copies(region, files, "a")
    check(b, files, read)
    assert fetched_bytes(b, name) >= 16 * MIB
    before = region.crossed_bytes()
    check(b, files, read)
    # Heartbeats cross all the time, so the benchmark measures the exact share.
    assert region.crossed_bytes() - before < 4 * MIB
    assert [fetched_bytes(zone, name) // MIB for zone in (b, c)] == [16, 0]
    await_copies(region, files, "ab")


def test_loads_fill_the_named_zones_or_all(region):
    a, b, c = region.zones
    files = put_files(region, "loads", 4, MIB)
    a.run("fs", "load", "--zone", "c", "/data/loads")
    await_copies(region, files, "c")
    b.run("fs", "load", "/data/loads")
    await_copies(region, files, "bc")
    c.run("fs", "distributedLoad", "/data/loads")
    await_copies(region, files, "abc")
    for zone in region.zones:
        check(zone, files)
    check(a, files, through_official_client)
    assert [fetched_bytes(zone, "loads") for zone in region.zones] == [4 * MIB] * 3


def test_replication_bounds_leave_each_zone_a_copy(region):
    a = region.zones[0]
    files = put_files(region, "bounds", 2, MIB)
    a.run("fs", "distributedLoad", "--zone", "a,b", "--replication", "2", "/data/bounds")
    await_copies(region, files, "aabb")
    a.run("fs", "setReplication", "--max", "1", "-R", "/data/bounds")
    await_copies(region, files, "ab")


def test_writes_stay_in_their_zone_except_for_durable_copies(region):
    a, b, c = region.zones
    before = region.crossed_bytes()
    through = {f"through{n}": write(b, f"through{n}", 2 * MIB) for n in range(4)}
    assert region.crossed_bytes() - before < 2 * MIB
    await_copies(region, through, "b")
    for key in (f"durable{n}" for n in range(6)):
        check(c, {key: write(b, key, 1000, *UNPERSISTED)})
        assert region.copies(f"/data/{key}") in ("ab", "bc")
    for key in (f"temporary{n}" for n in range(3)):
        check(a, {key: write(b, key, 1000, "-Dgoosefs.user.file.writetype.default=MUST_CACHE")})


@pytest.mark.full
def test_warming_fills_the_readers_zone_although_another_has_the_files(region):
    a, b, _ = region.zones
    files = put_files(region, "small", 200, 1000)
    a.run("fs", "load", "/data/small")
    # Warming starts after 128 misses.
    check(b, dict(list(files.items())[:49:-1]))
    await_copies(region, ["small/000", "small/049"], "ab")
    eventually(lambda: b"/data/small -> b" in b.run("job", "ls"))


def test_a_load_through_a_mount_fills_the_mounts_zone(region):
    b = region.zones[1]
    files = put_files(region, "by-mount", 12, MIB)
    with mounted(b) as path:
        b.run("fs", "load", "-Dgoosefs.zone=", f"file://{path}/by-mount")
    await_copies(region, files, "b")


def test_a_changed_object_is_no_outage_of_the_store(region):
    a, b, _ = region.zones
    changed = put_files(region, "changed", 1, 4 * MIB)
    others = put_files(region, "unchanged", 4, 4 * MIB)
    check(a, changed | others)
    await_copies(region, changed | others, "a")
    with mounted(b) as path:
        [key] = changed
        with open(path / key, "rb") as file:
            region.bucket.put(key, b"new")
            with contextlib.suppress(OSError):
                file.read()
        assert {key: (path / key).read_bytes() for key in others} == others
    assert fetched_bytes(b, "unchanged") >= 16 * MIB


def test_the_doctor_warns_of_a_zone_without_workers(region):
    a = region.zones[0]
    assert b"client's zone" not in a.run("doctor")
    assert b"the workers are in a, b, c" in a.run("doctor", "-Dgoosefs.zone=aa")


@pytest.mark.full
def test_the_advice_names_the_zone_whose_cache_is_too_small_and_the_size_that_it_needs(start_region):
    region = start_region(CACHE_PER_ZONE | {QUOTA: "6MB"})
    large, small, _ = region.zones

    def resize(zone, mebibytes):
        zone.site.write_text(re.sub(f"{QUOTA}=.*", f"{QUOTA}={mebibytes // WORKERS_PER_ZONE}MB", zone.site.read_text()))

    def advice():
        return json.loads(small.run("fsadmin", "doctor", "speed", "--json"))["speed"]

    def is_cached():
        small.store.clear()
        check(small, files)
        return fetched_bytes(small, "set") == 0

    resize(large, 256)
    large.run("fsadmin", "reloadWorker")
    # The workers' ids are random, and so are their shares. Twice the quota holds 70% of these files on either worker.
    files = put_files(region, "set", 64, MIB // 4)
    for _ in range(6):
        check(large, files)
        assert not is_cached()
    [found] = eventually(advice, 60, "advice")
    need = re.search(r"The cache of zone b is too small.* With (\d+)\.00MB instead of 12\.00MB", found["evidence"])
    assert need and 20 <= int(need[1]) <= 48 and QUOTA in found["remedy"], found

    resize(small, int(need[1]))
    small.run(*shlex.split(found["command"])[1:])
    eventually(is_cached, 60, "a pass without the store")
    eventually(lambda: is_cached() and advice() == [], 60, "the advice to end")


def test_bad_zones_are_refused_by_name(region):
    a = region.zones[0]
    with pytest.raises(AssertionError, match='zone "d" has no active worker; choose from a, b, c'):
        a.run("fs", "distributedLoad", "--zone", "a,d", "/data")
    with pytest.raises(AssertionError, match=r"goosefs\.zone.*letters, digits"):
        a.run("fs", "ls", "-Dgoosefs.zone=a,b", "/")
