"""Restarts every server in turn, and adds and drains workers, under verified load and with default settings."""

import concurrent.futures
import contextlib
import getpass
import itertools
import random
import threading

import pytest
from goosefs import WriteType

from conftest import eventually
from fleet.conftest import KIB, SECONDS, content
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, proxy_process, read

WORKERS = 12
SIZE = 200 * KIB
STORED_FILES = 100
PAUSE_SECONDS = 0.05
MOUNT_SECONDS = 1800
# About 600 steps give one of 13 workers ten new files, once the clients have a new worker list.
STEPS_TO_USE_A_WORKER = 6000


class Load:
    """Reads stored files, and writes, reads and renames new ones, through one interface. Records every failure."""

    def __init__(self, name, read, write, rename):
        self.name, self.read, self.write, self.rename = name, read, write, rename
        self.keys = {f"stored/{n}": f"stored/{n}" for n in range(STORED_FILES)}
        self.failures, self.steps, self.stop = [], 0, threading.Event()

    def run(self):
        chance = random.Random(self.name)
        for n in itertools.takewhile(lambda _: not self.stop.wait(PAUSE_SECONDS), itertools.count()):
            try:
                key = chance.choice(list(self.keys))
                assert self.read(key) == content(self.keys[key], SIZE), f"wrong content of {key}"
                if n % 4 == 0:
                    self.add(f"{self.name}-{n}")
            except Exception as error:
                self.failures.append(f"{self.name}, step {n}: {error!r}")
            self.steps += 1

    def add(self, seed):
        self.write(seed, content(seed, SIZE))
        key = f"{seed}.done" if self.rename else seed
        if self.rename:
            self.rename(seed, key)
        self.keys[key] = seed


def official_load(client):
    return Load(
        "official",
        lambda key: client.read_file(f"/data/{key}"),
        lambda key, data: client.write_file(f"/data/{key}", data, write_type=WriteType.CacheThrough),
        lambda old, new: client.rename(f"/data/{old}", f"/data/{new}"),
    )


def mount_load(mount):
    return Load(
        "mount",
        lambda key: (mount / key).read_bytes(),
        lambda key, data: (mount / key).write_bytes(data),
        lambda old, new: (mount / old).rename(mount / new),
    )


def gateway_load(s3):
    return Load(
        "gateway", lambda key: read(s3, key), lambda key, data: s3.put_object(Bucket="data", Key=key, Body=data), None
    )


def restart_masters(fleet):
    for n in fleet.MASTERS:
        fleet.stop_master(n)
        fleet.start_master(n)
        fleet.caught_up(n)


def restart_workers(fleet):
    for n in range(WORKERS):
        fleet.stop_worker(n)
        fleet.start_workers(n)


def wait_for_blocks(fleet, worker, loads):
    """Waits until clients use the worker. The limit counts their steps, because a slow machine writes fewer files."""
    limit = sum(load.steps for load in loads) + STEPS_TO_USE_A_WORKER

    def has_blocks():
        assert sum(load.steps for load in loads) < limit, "the clients do not use the new worker"
        return fleet.admin("ls", worker)["usedBytes"] > 10 * SIZE

    eventually(has_blocks, MOUNT_SECONDS, "blocks on the new worker")


def replace_workers(fleet, loads):
    """Adds workers, and removes them again once clients have used them."""
    for n, flags in [(WORKERS, []), (WORKERS + 1, ["--hand-over"])]:
        fleet.start_workers(n)
        wait_for_blocks(fleet, n, loads)
        fleet.admin("drain", n, "--wait", *flags)
        fleet.stop_worker(n)
        fleet.run("fsadmin", "worker", "forget", fleet.host(n))
        restart_masters(fleet)


def test_an_official_rename_survives_three_restarts_of_the_leader(start_fleet, bucket, proxy):
    fleet = start_fleet(1)
    client = fleet.client()
    client.write_file("/data/old", b"x", write_type=WriteType.CacheThrough)
    first = fleet.leader()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with proxy.hold("CopyObject") as held:
            renamed = pool.submit(client.rename, "/data/old", "/data/new")
            held.wait()
            stopped = pool.submit(fleet.stop_master, first)
            eventually(lambda: fleet.leader() != first, SECONDS, "another leader")
        stopped.result()
        fleet.start_master(first)
        # These leaders are stopped before the delay with which they resume the rename has passed.
        for _ in range(2):
            leader = fleet.leader()
            fleet.stop_master(leader)
            fleet.start_master(leader)
        renamed.result()
    assert bucket.contents() == {"new": b"x"}


@pytest.mark.full
def test_no_call_on_persisted_data_fails_during_churn(start_fleet, bucket, s3_server):
    if reason := why_unavailable():
        pytest.skip(reason)
    bucket.put_many({f"stored/{n}": content(f"stored/{n}", SIZE) for n in range(STORED_FILES)})
    # The mount's requests must not pass through `proxy`, which runs in this process.
    fleet = start_fleet(WORKERS, {}, s3_server.endpoint, ["--wPolicy", "CACHE_THROUGH"])
    with contextlib.ExitStack() as stack:
        mount = stack.enter_context(Mount(fleet, lifetime=MOUNT_SECONDS))
        _, port = stack.enter_context(proxy_process(fleet, fleet.address))
        s3 = Endpoint.create_key(fleet.run, port, getpass.getuser()).client()
        loads = [official_load(fleet.client()), mount_load(mount), gateway_load(s3)]
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(5))
        for load in loads:
            stack.callback(load.stop.set)
            pool.submit(load.run)
        for churn in [pool.submit(restart_workers, fleet), pool.submit(replace_workers, fleet, loads)]:
            churn.result()
    print({load.name: load.steps for load in loads})
    assert [failure for load in loads for failure in load.failures] == []
    for load in loads:
        assert len(load.keys) > STORED_FILES + WORKERS
        assert all(bucket.get(key) == content(seed, SIZE) for key, seed in load.keys.items())
    assert fleet.attempt("fsadmin", "doctor").returncode == 0
