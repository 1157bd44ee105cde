"""Discovery, checkpoints, new masters, authentication, backups and the migration, with a real ZooKeeper."""

import getpass
import json
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.request

import pytest
from goosefs import WriteType

from conftest import START_SECONDS, eventually, get
from freshness.support import WEBHOOK_ONLY, post_event
from s3.gateway import Endpoint, proxy_process, read
from upgrade.test_hold import FINALIZE, HOLD, LEVEL, assert_final, upgrade_status
from zookeeper.servers import FOLDER

pytestmark = pytest.mark.full

DIGEST = "goosefs.zookeeper.auth.digest"
PATH = "goosefs.zookeeper.election.path"


def names(client, path="/"):
    return {entry.name for entry in client.list_status(path)}


def test_workers_and_native_clients_find_each_leader_through_zookeeper(masters):
    masters.client().write_file("/cached", b"only in the cache", write_type=WriteType.MustCache)
    leader = masters.leader()
    info = json.loads(masters.run("fs", "masterInfo", "--json"))
    assert (info["leader"], info["mode"]) == (masters.address(leader), "ZOOKEEPER")
    assert sorted(info["masters"]) == sorted(masters.addresses("rpc").split(","))
    assert "Zookeeper Enabled: true" in masters.run("fsadmin", "report")
    assert json.loads(masters.run("fsadmin", "doctor", "servers", "--json"))["healthy"]

    masters.stop_master(leader)
    successor = masters.successor(leader)
    assert masters.run("fs", "leader").strip() == masters.address(successor)
    assert masters.run("fs", "cat", "/cached") == "only in the cache"
    assert "the shared journal is not checked" in masters.on_master(leader, "fsck", "--offline").stderr


def test_a_command_started_during_a_failover_waits_for_the_successor(masters):
    leader = masters.leader()
    masters.kill(leader)
    assert masters.run("fs", "leader").strip() != masters.address(leader)
    assert "has no quorum" in masters.run("fsadmin", "journal", "quorum", "info")


def test_a_standby_is_ready_only_after_it_has_caught_up(masters):
    applied = "Master_LastAppliedCommitJournalIndex"
    leader = masters.leader()
    standby = (leader + 1) % 3
    masters.kill(standby)
    client = masters.client()
    for number in range(2000):
        client.mkdir(f"/d{number}")
    target = masters.metric(leader, applied)
    masters.start_master(standby)
    # A pause between polls could miss the whole replay.
    deadline = time.monotonic() + START_SECONDS
    while not get(masters.ports[standby]["web"], "/readyz"):
        assert time.monotonic() < deadline
    assert masters.metric(standby, applied) >= target


def test_a_held_feature_level_outlasts_a_failover_until_it_is_finalized(new_group):
    masters = new_group(settings=HOLD).start()
    first = masters.leader()
    masters.stop_master(first)
    second = masters.successor(first)
    assert upgrade_status(masters.run)["featureLevel"] == LEVEL
    masters.run(*FINALIZE)
    masters.stop_master(second)
    masters.successor(second)
    assert_final(masters.run)


def test_the_web_ui_of_a_standby_links_to_the_leader(masters):
    leader = masters.leader()
    port = masters.ports[(leader + 1) % 3]["web"]
    eventually(lambda: (get(port, "/masters") or "").count("<td>Standby</td>") == 2, START_SECONDS)
    with pytest.raises(urllib.error.HTTPError) as refusal:
        urllib.request.urlopen(f"http://127.0.0.1:{port}/")
    assert f'href="http://127.0.0.1:{masters.ports[leader]["web"]}/"' in refusal.value.read().decode()


def test_a_standby_forwards_events_to_the_elected_master(new_group):
    masters = new_group(settings=WEBHOOK_ONLY).start()
    leader = masters.leader()
    body = '{"detail": {"bucket": {"name": "b"}, "object": {"key": "k"}}}'
    eventually(lambda: post_event(masters.ports[(leader + 1) % 3]["web"], body).status == 200, START_SECONDS)
    assert masters.metric(leader, "Master_ActiveSyncEvents") >= 1


def test_the_s3_gateway_follows_the_leader_through_zookeeper(masters):
    settings = {key: value for key, value in masters.settings("").items() if "zookeeper" in key}
    with proxy_process(masters, "", settings) as (_, port):
        client = Endpoint.create_key(masters.run, port, getpass.getuser()).client()
        masters.run("fs", "mkdir", "/bucket")
        client.put_object(Bucket="bucket", Key="before", Body=b"hello")
        masters.kill(masters.leader())
        assert read(client, "before", "bucket") == b"hello"


@pytest.mark.parametrize("metastore", ["ROCKS", "HEAP"])
def test_checkpoints_bound_the_journal_and_a_master_joins_with_an_empty_disk(new_group, metastore):
    settings = {"goosefs.master.journal.checkpoint.period.entries": 100, "goosefs.master.metastore": metastore}
    masters = new_group(settings=settings).start()
    leader = masters.leader()
    empty, outdated = (n for n in masters.MASTERS if n != leader)
    masters.kill(empty)
    shutil.rmtree(masters.directory / f"master{empty}")
    masters.stop_master(outdated)

    client, shared, expected = masters.client(), masters.directory / "shared", set()

    def is_truncated():
        for _ in range(10):
            expected.add(name := f"d{len(expected)}")
            client.mkdir(f"/{name}")
        return min(int(path.name) for path in (shared / "log").iterdir()) > 250

    eventually(is_truncated, 120, "automatic checkpoints to truncate the log")
    eventually(lambda: len(list((shared / "checkpoints").iterdir())) == 2, what="old checkpoints to be deleted")

    for n in empty, outdated:
        masters.start_master(n)
        masters.caught_up(n)
        masters.wait_until_registered(n)
        assert "downloading a checkpoint" in masters.log(n)
        masters.stop_master(leader)
        leader = masters.successor(leader)
        assert leader == n
        assert names(masters.client()) == expected
    # The worker has followed to masters that registered after it.
    eventually(lambda: "Live Workers: 1" in masters.run("fsadmin", "report"), START_SECONDS, "the worker")


def test_only_masters_with_the_digest_can_join_the_election(new_group):
    masters = new_group()
    masters.master_overrides = [{DIGEST: "goosefs:hunter2"} for _ in masters.MASTERS]
    masters.start()
    masters.stop_master(2)
    for digest in "", "goosefs:wrong":
        done = masters.on_master(2, "master", settings={DIGEST: digest})
        assert done.returncode == 1 and f"check {DIGEST}" in done.stderr
    assert "hunter2" not in masters.log(0) + masters.on_master(0, "getConf").stdout


def test_a_master_with_another_journal_cannot_join_the_election(masters, new_group):
    other = new_group(settings={PATH: masters.settings("")[PATH]})
    other.format(0)
    done = other.on_master(0, "master")
    assert done.returncode == 1 and "with another shared journal" in done.stderr


def test_a_backup_restores_into_a_new_shared_journal(masters):
    masters.run("fs", "mkdir", "/before")
    masters.run("fsadmin", "backup", "--local", str(masters.directory / "backup"))
    (backup,) = (masters.directory / "backup").iterdir()
    masters.client().write_file("/after", b"x", write_type=WriteType.MustCache)
    for n in masters.MASTERS:
        masters.stop_master(n)

    masters.folder = str(masters.directory / "restored")
    done = masters.on_master(0, "formatMaster", "--force", "--from-backup", str(backup))
    assert done.returncode == 0, done.stderr
    assert masters.on_master(1, "formatMaster", "--force").returncode == 0
    for n in 0, 1:
        masters.start_master(n)
    leader = masters.leader()
    masters.run("fs", "mkdir", "/restored")
    masters.stop_master(leader)
    masters.successor(leader)
    assert names(masters.client()) == {"before", "restored"}


def test_the_migration_to_raft_keeps_everything_and_can_be_repeated(masters):
    store = masters.directory / "data"
    store.mkdir()
    (store / "f").write_text("hello")
    masters.run("ns", "create", "data", str(store))
    masters.run("fs", "distributedLoad", "/data")
    masters.run("fsadmin", "journal", "checkpoint")
    masters.client().write_file("/cached", b"only in the cache", write_type=WriteType.MustCache)

    def inventory():
        return [masters.run(*words.split()) for words in ["fs ls -R /", "ns ls", "job ls --json"]]

    eventually(lambda: re.search(r"100% /cached", inventory()[0]), what="the worker's heartbeat")
    before = inventory()

    # The leader is left running by mistake, and one standby has lost its disk.
    forgotten = masters.leader()
    interrupted, empty = (n for n in masters.MASTERS if n != forgotten)
    masters.stop_master(interrupted)
    masters.kill(empty)
    shutil.rmtree(masters.directory / f"master{empty}")
    masters.uses_raft = True
    assert "run `goosefs migrateJournal`" in masters.on_master(interrupted, "master").stderr
    assert "in use" in masters.on_master(forgotten, "migrateJournal", "--from", masters.folder).stderr
    unchanged = masters.on_master(
        interrupted, "migrateJournal", "--from", masters.folder, settings={FOLDER: masters.folder}
    )
    assert "is not empty" in unchanged.stderr
    assert masters.leads(forgotten)

    manifests = masters.directory / "shared/manifests"
    words = ["migrateJournal", "--from", masters.folder]
    with subprocess.Popen(masters.command(words, f"master{interrupted}", masters.master(interrupted))) as migration:
        try:
            eventually(lambda: '"sealed":true' in max(manifests.iterdir()).read_text(), what="the seal")
        finally:
            migration.kill()
    assert masters.processes.pop(f"master{forgotten}").wait(START_SECONDS) == 1
    assert "was sealed by a migration" in masters.log(forgotten)
    masters.uses_raft = False
    assert "was sealed by a migration" in masters.on_master(forgotten, "master").stderr

    masters.uses_raft = True
    for n in masters.MASTERS:
        masters.migrate(n)
        masters.start_master(n)
    masters.leader()
    masters.restart_worker()
    eventually(lambda: inventory() == before, what="the same files, cached blocks, namespaces and jobs")
    assert masters.run("fs", "cat", "/cached") == "only in the cache"
    assert "Mode: RAFT" in masters.run("fs", "masterInfo")

    masters.run("fs", "mkdir", "/raft")
    leader = masters.leader()
    masters.stop_master(leader)
    assert "already migrated" in masters.migrate(leader)
    assert masters.on_master(leader, "fsck", "--offline").returncode == 0
    masters.start_master(leader)
    masters.caught_up(leader)
    assert "raft" in names(masters.client())
