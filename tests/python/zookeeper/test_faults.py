"""The official client writes while masters, ZooKeeper and the journal's store fail. No acknowledged change is lost."""

import concurrent.futures
import contextlib
import itertools
import json
import shutil
import signal
import threading

import pytest
from goosefs import WriteType, exceptions

from conftest import START_SECONDS, eventually
from stores.hdfs import MiniDfs
from stores.proxy import Proxy
from zookeeper.servers import s3_options

RESTARTED = "restarting as a standby"


class Load:
    """Writes files in a thread. They stay in the cache, so that only the journal can bring back their names."""

    def __init__(self, masters):
        self.masters = masters
        self.client = masters.client()
        self.acknowledged = []
        self._stop = threading.Event()
        self._pool = concurrent.futures.ThreadPoolExecutor(1)

    def __enter__(self):
        self._running = self._pool.submit(self._run)
        return self

    def __exit__(self, failure, *_):
        self._stop.set()
        self._pool.shutdown()
        if not failure:
            self._running.result()
            client = self.masters.client()
            for name in self.acknowledged:
                assert client.read_file(name) == name.encode()

    def continues(self):
        target = len(self.acknowledged) + 5
        eventually(lambda: self._running.done() or len(self.acknowledged) >= target, 120, "the client to continue")
        assert not self._running.done(), self._running.result()

    def _run(self):
        for name in (f"/f{number}" for number in itertools.count()):
            if self._stop.wait(0.02):
                return
            with contextlib.suppress(exceptions.GoosefsError):
                self.client.write_file(name, name.encode(), write_type=WriteType.MustCache)
                self.acknowledged.append(name)


def rejoins(masters, n, restarts):
    """Waits until master `n` has restarted itself more than `restarts` times, and is a standby again."""
    eventually(lambda: masters.log(n).count(RESTARTED) > restarts, START_SECONDS, f"master {n} to step down")
    masters.caught_up(n)
    masters.wait_until_registered(n)


def is_settled(masters):
    info = json.loads(masters.run("fs", "masterInfo", "--json"))
    return info["masters"][0] == info["leader"] and sum(map(masters.leads, masters.MASTERS)) == 1


def kill_the_leader(masters, load):
    leader = masters.leader()
    masters.kill(leader)
    masters.successor(leader)
    load.continues()
    masters.start_master(leader)
    masters.caught_up(leader)


def pause_the_leader(masters, load):
    leader = masters.leader()
    restarts = masters.log(leader).count(RESTARTED)
    masters.pause(leader)
    masters.successor(leader)
    for _ in range(2):
        masters.run("fsadmin", "journal", "checkpoint")
    masters.resume(leader)
    rejoins(masters, leader, restarts)
    load.continues()


def lose_the_store(masters, load, outage):
    leader = masters.leader()
    restarts = masters.log(leader).count(RESTARTED)
    with outage:
        eventually(lambda: masters.log(leader).count(RESTARTED) > restarts, START_SECONDS, "the leader to step down")
    load.continues()


@pytest.mark.full
def test_leader_and_zookeeper_faults_lose_nothing(masters, zookeeper):
    with Load(masters) as load:
        load.continues()
        kill_the_leader(masters, load)
        pause_the_leader(masters, load)

        # The session expires while the leader keeps writing, so that only the store can stop it.
        leader = masters.leader()
        restarts = masters.log(leader).count(RESTARTED)
        masters.zookeeper_lines[leader].hold()
        masters.successor(leader)
        load.continues()
        masters.zookeeper_lines[leader].release()
        rejoins(masters, leader, restarts)

        # The leader serves without ZooKeeper, also after every session has ended.
        leader, seen = masters.leader(), [len(masters.log(n)) for n in masters.MASTERS]
        zookeeper.kill()
        try:
            for n in masters.MASTERS:
                eventually(lambda n=n: "cannot follow the election" in masters.log(n)[seen[n] :], START_SECONDS)
            load.continues()
            assert masters.leads(leader)
        finally:
            zookeeper.start()
        for n in masters.MASTERS:
            eventually(lambda n=n: "joined the election" in masters.log(n)[seen[n] :], START_SECONDS)
        eventually(lambda: is_settled(masters), START_SECONDS, "the elected master to lead")
        load.continues()
        kill_the_leader(masters, load)


def test_a_paused_leader_neither_acknowledges_a_write_nor_serves_a_stale_read(masters):
    former = masters.leader()
    stale = masters.client(masters.address(former))
    stale.write_file("/old", b"x", write_type=WriteType.MustCache)
    masters.pause(former)
    masters.successor(former)
    masters.run("fs", "rm", "/old")
    for _ in range(2):
        masters.run("fsadmin", "journal", "checkpoint")

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        calls = [pool.submit(stale.get_status, "/old"), pool.submit(stale.mkdir, "/late")]
        eventually(lambda: all(call.running() for call in calls))
        masters.resume(former)
        for call in calls:
            assert isinstance(call.exception(), exceptions.GoosefsError)
    rejoins(masters, former, 0)
    assert masters.client().list_status("/") == []


@pytest.mark.full
def test_an_unmounted_journal_directory_loses_nothing(masters):
    shared, aside = masters.directory / "shared", masters.directory / "aside"

    @contextlib.contextmanager
    def unmounted():
        shared.rename(aside)
        shared.mkdir(exist_ok=True)
        yield
        eventually(lambda: not any(masters.leads(n) for n in masters.MASTERS))
        shutil.rmtree(shared)
        aside.rename(shared)

    with Load(masters) as load:
        load.continues()
        lose_the_store(masters, load, unmounted())


@pytest.mark.full
@pytest.mark.minio
def test_faults_lose_nothing_with_the_journal_on_an_object_store(new_group, bucket):
    with contextlib.ExitStack() as stack:
        masters = new_group(f"s3://{bucket.name}/journal")
        proxies = [stack.enter_context(Proxy(bucket.server.port)) for _ in masters.MASTERS]
        masters.master_overrides = [s3_options(proxy.endpoint) for proxy in proxies]
        with Load(masters.start()) as load:
            load.continues()

            # Lost responses do not end the leadership.
            leader = masters.leader()
            with proxies[leader].refuse("PutObject", "*/log/*", status=500, code="InternalError", after=True, times=3):
                load.continues()
            assert masters.leads(leader) and RESTARTED not in masters.log(leader)

            # Only the leader is cut off. Its last batch reaches the store after a successor has deleted that name.
            with proxies[leader].hold("PutObject", "*/log/*") as held:
                held.wait()
                with proxies[leader].hold():
                    masters.successor(leader)
                    load.continues()
                    for _ in range(2):
                        masters.run("fsadmin", "journal", "checkpoint")
                    assert not bucket.client.list_objects_v2(Bucket=bucket.name, Prefix=held.requests[0].key)[
                        "KeyCount"
                    ]
            rejoins(masters, leader, 0)
            kill_the_leader(masters, load)


@pytest.mark.full
def test_faults_lose_nothing_with_the_journal_on_hdfs(new_group, tmp_path):
    @contextlib.contextmanager
    def paused(process):
        process.send_signal(signal.SIGSTOP)
        yield
        process.send_signal(signal.SIGCONT)

    with MiniDfs(tmp_path / "hdfs") as hdfs:
        masters = new_group(f"{hdfs.uri.rstrip('/')}/journal").start()
        with Load(masters) as load:
            load.continues()
            kill_the_leader(masters, load)
            pause_the_leader(masters, load)
            lose_the_store(masters, load, paused(hdfs.process))
