"""Placement follows capacity, and a change of the workers keeps reads warm."""

import concurrent.futures
import json

import pytest
from goosefs import WriteType

from conftest import eventually
from fleet.conftest import MIB, SECONDS, check_files, content, write_files


def cached_bytes(fleet, path):
    entries = map(json.loads, fleet.run("fs", "ls", "--json", path).splitlines())
    return sum(entry["length"] for entry in entries if entry["cachedPercent"] == 100)


def test_an_official_client_places_blocks_in_proportion_to_capacity(start_fleet):
    fleet = start_fleet(1)
    fleet.start_workers(1, quota="100MB")
    assert [fleet.admin("ls", n)["weight"] for n in (0, 1)] == [1000, 98]
    size = sum(map(len, write_files(fleet.client(), "/only", WriteType.MustCache, 200).values()))
    eventually(lambda: sum(fleet.admin("ls", n)["usedBytes"] for n in (0, 1)) >= size, SECONDS, "the heartbeats")
    assert 0 < fleet.admin("ls", 1)["usedBytes"] < size / 4


@pytest.mark.parametrize("command", ["load", "distributedLoad"])
def test_a_load_fills_small_workers_without_evicting_and_refuses_what_cannot_fit(start_fleet, bucket, command):
    fleet = start_fleet(0)
    fleet.start_workers(0, quota="20MB")
    fleet.start_workers(1, 2, quota="4MB")
    # The workers can hold 18, 3 and 3 of these files.
    bucket.put_many({f"fits/{n}": content(n, MIB - 9999) for n in range(24)} | {"more/0": content(0, 26 * MIB)})
    fleet.run("fs", command, "/data/fits")
    eventually(lambda: cached_bytes(fleet, "/data/fits") == 24 * (MIB - 9999), SECONDS, "every file to be cached")
    refused = fleet.attempt("fs", command, "/data/more")
    assert refused.returncode == 1 and "-ignoreCap" in refused.stdout + refused.stderr


def test_a_load_job_fetches_again_what_left_the_cache_while_it_ran(start_fleet, bucket, proxy):
    fleet = start_fleet(1)
    bucket.put_many({"set/early": content(0), "set/late": content(1)})
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("GetObject", "set/late") as held:
        loading = pool.submit(fleet.run, "fs", "distributedLoad", "/data/set")
        held.wait()
        eventually(lambda: cached_bytes(fleet, "/data/set") > 0, SECONDS, "the first file")
        fleet.run("fs", "free", "/data/set/early")
        eventually(lambda: cached_bytes(fleet, "/data/set") == 0, SECONDS, "its removal")
        held.release()
        loading.result()
    assert cached_bytes(fleet, "/data/set") == 2 * len(content(0))


def test_a_load_right_after_a_free_fetches_the_files_again(start_fleet, bucket, proxy):
    fleet = start_fleet(2)
    bucket.put_many({f"set/{n}": content(n) for n in range(8)})
    for _ in range(3):
        fleet.run("fs", "load", "/data/set")
        eventually(lambda: cached_bytes(fleet, "/data/set") == 8 * len(content(0)), SECONDS, "the block reports")
        fleet.run("fs", "free", "/data/set")
    assert len(proxy.requests("GetObject")) == 3 * 8


def test_a_client_with_an_old_worker_list_reads_from_a_new_worker(start_fleet, proxy):
    fleet = start_fleet(1)
    old = fleet.client()
    warm = write_files(old, "/data/before", WriteType.CacheThrough)
    fleet.start_workers(1)
    new = fleet.client()
    files = write_files(new, "/data/only", WriteType.MustCache) | write_files(new, "/data/both", WriteType.CacheThrough)
    eventually(lambda: fleet.admin("ls", 1)["usedBytes"] > 0, SECONDS, "blocks on the new worker")
    check_files(old, files)
    check_files(new, warm)
    assert proxy.requests("GetObject") == []


def test_every_file_is_readable_right_after_all_masters_restart(start_fleet):
    fleet = start_fleet(3)
    files = write_files(fleet.client(), "/only", WriteType.MustCache)
    # The worker registers only after the masters have begun to serve a list without it.
    with fleet.paused_worker(0):
        fleet.restart_masters()
        client = fleet.client()
    check_files(client, files)
