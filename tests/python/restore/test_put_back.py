"""Masters whose directories were put back from a copy get no block of the lost history, and lose no other."""

import errno
import fcntl
import json
import os
import shutil
import types

import pytest

from conftest import eventually, free_ports
from fuse.mount import Mount, why_unavailable
from restore.conftest import BLOCK_BYTES, WORKERS, Site
from restore.test_quarantine import content, export, file_ids

LENGTH = 2 * BLOCK_BYTES - 12_345


class SmallSite(Site):
    """One master. Each test starts the workers that it needs."""

    MASTERS = range(1)

    def start(self):
        self.ports_of = {"worker": self.worker_ports, "second": free_ports(2)}
        self.form()
        return self

    def stop_worker(self, name):
        process = self.processes.pop(name)
        process.terminate()
        process.wait(60)

    def copy_master(self, name="copy"):
        self.stop_master(0)
        shutil.copytree(self.directory / "master0", self.directory / name)
        self.start_master(0)
        self.leader()

    def put_master_back(self, name="copy"):
        self.kill(0)
        shutil.rmtree(self.directory / "master0")
        shutil.copytree(self.directory / name, self.directory / "master0")
        self.start_master(0)
        self.leader()


@pytest.fixture
def small_site(tmp_path):
    cluster = SmallSite(tmp_path / "site")
    try:
        yield cluster.start()
    finally:
        cluster.stop()


def file_id(site, path):
    return json.loads(site.run("fs", "stat", "--json", path))["fileId"]


def cached_bytes(site, path):
    return json.loads(site.run("fs", "du", "-s", "--json", path))["cachedBytes"]


@pytest.mark.parametrize("keeps_running", [False, True], ids=["stopped", "running"])
def test_a_worker_that_joined_after_the_copy_keeps_only_the_older_file(small_site, keeps_running):
    site = small_site
    store = site.directory / "ufs"
    (store / "older").write_bytes(content(0, LENGTH))
    file_id(site, "/older")
    site.copy_master()
    site.restart_worker("worker")
    (store / "alice").write_bytes(content(1, LENGTH))
    (store / "bob").write_bytes(content(2, LENGTH))
    lost_id = file_id(site, "/alice")
    site.run("fs", "load", "/older")
    site.run("fs", "load", "/alice")
    if not keeps_running:
        site.kill_worker("worker")
    site.put_master_back()

    assert file_id(site, "/bob") == lost_id
    if not keeps_running:
        site.restart_worker("worker")
    eventually(lambda: cached_bytes(site, "/older") == LENGTH, what="the worker to register")
    assert cached_bytes(site, "/bob") == 0
    assert site.read("/bob") == content(2, LENGTH)
    assert site.read("/older") == content(0, LENGTH)
    assert site.quarantined() == []
    # The worker obeys these masters, although it has seen a higher term.
    site.run("fs", "rm", "/older", "/bob")
    eventually(lambda: not list((site.directory / "worker").rglob("*.data")), what="the blocks to be freed")


@pytest.mark.parametrize("damage", [os.unlink, lambda path: os.truncate(path, 0)], ids=["deleted", "emptied"])
def test_a_worker_that_has_lost_its_list_serves_no_other_file(small_site, damage):
    site = small_site
    site.restart_worker("worker")
    site.copy_master()
    (site.directory / "ufs/alice").write_bytes(content(1, LENGTH))
    (site.directory / "ufs/bob").write_bytes(content(2, LENGTH))
    lost_id = file_id(site, "/alice")
    site.run("fs", "load", "/alice")
    site.stop_worker("worker")
    [leaderships] = (site.directory / "worker").rglob("*.tmp")
    damage(leaderships)
    site.put_master_back()

    assert file_id(site, "/bob") == lost_id
    site.restart_worker("worker")
    assert site.read("/bob") == content(2, LENGTH)


@pytest.mark.parametrize("restarts_worker", [False, True], ids=["running", "restarted"])
def test_only_copies_return_to_their_files_with_the_right_disk(small_site, restarts_worker):
    site = small_site
    site.restart_worker("worker")
    site.copy_master("wrong")
    site.write("/cached", content(1, LENGTH))
    source = site.directory / "source"
    source.write_bytes(content(2, LENGTH))
    waiting = {
        "goosefs.user.file.writetype.default": "ASYNC_THROUGH",
        "goosefs.user.file.persistence.initial.wait.time": -1,
    }
    site.run("fs", "copyFromLocal", source, "/pending", settings=waiting)
    site.copy_master("right")
    site.put_master_back("wrong")
    eventually(lambda: len(file_ids(site.quarantined())) == 2, what="the blocks to be quarantined")
    assert not (site.directory / "ufs/pending").exists()

    if restarts_worker:
        site.kill_worker("worker")
    site.put_master_back("right")
    if restarts_worker:
        site.restart_worker("worker")
    assert site.quarantined() == []
    assert site.read("/cached") == content(1, LENGTH)
    site.run("fs", "persist", "/pending")
    assert (site.directory / "ufs/pending").read_bytes() == content(2, LENGTH)
    site.restart_worker("worker")
    assert site.read("/cached") == content(1, LENGTH)
    assert site.quarantined() == []


@pytest.mark.parametrize("short_circuit", ["true", "false"])
def test_a_mount_that_keeps_running_reads_no_other_file_by_an_old_id(small_site, short_circuit):
    if reason := why_unavailable():
        pytest.skip(reason)
    site = small_site
    site.restart_worker("worker")
    files = {"alice": content(1, 8 * BLOCK_BYTES), "bob": content(2, 8 * BLOCK_BYTES)}
    for name, data in files.items():
        (site.directory / "ufs" / name).write_bytes(data)
        # With equal times and lengths, only the issuer tells the two files apart.
        os.utime(site.directory / "ufs" / name, (1e9, 1e9))
    cluster = types.SimpleNamespace(binary=site.binary, address=site.addresses("rpc"))
    # A new session would take ids, so the copy must have the mount's.
    options = f"goosefs.user.short.circuit.enabled={short_circuit},goosefs.fuse.session.timeout=5min"

    with Mount(cluster, "/", options) as mount:
        with open(mount / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
        site.copy_master()
        lost_id = file_id(site, "/alice")
        site.run("fs", "load", "/alice")
        with open(mount / "alice", "rb", buffering=0) as alice:
            assert alice.read(100) == files["alice"][:100]
            site.put_master_back()
            assert file_id(site, "/bob") == lost_id
            site.run("fs", "load", "/bob")

            # A reader that still has the descriptor of the old block gets its own bytes.
            offset = 7 * BLOCK_BYTES
            try:
                assert os.pread(alice.fileno(), 100, offset) == files["alice"][offset : offset + 100]
            except OSError as error:
                assert error.errno == errno.ESTALE
            for name in ["bob", "alice"]:
                assert (mount / name).read_bytes() == files[name], name


def test_only_copies_can_be_exported_after_their_id_was_used_again(small_site, tmp_path):
    site = small_site
    site.restart_worker("worker")
    site.write("/kept", content(0, LENGTH))
    site.copy_master()
    site.write("/lost", content(1, LENGTH))
    lost_id = file_id(site, "/lost")
    site.kill_worker("worker")
    site.put_master_back()

    for attempt in range(10):
        # A write reserves ids for a draft and its directories, so several files are needed to reach the same one.
        name = f"new{attempt}"
        (site.directory / "ufs" / name).write_bytes(content(2, LENGTH))
        if file_id(site, f"/{name}") >= lost_id:
            break
    assert file_id(site, f"/{name}") == lost_id
    site.restart_worker("worker")
    assert site.read(f"/{name}") == content(2, LENGTH)
    site.run("fs", "rm", f"/{name}")
    site.restart_worker("worker")

    assert site.read("/kept") == content(0, LENGTH)
    [quarantined] = file_ids(site.quarantined())
    status, _ = export(site, tmp_path / "rescued", "--all")
    assert status == 0
    assert (tmp_path / "rescued" / quarantined).read_bytes() == content(1, LENGTH)
    assert "Dropped 2 quarantined block(s)" in site.run("fsadmin", "quarantine", "drop", "--all")
    assert site.quarantined() == []


def test_a_worker_that_is_rolled_back_and_upgraded_again_keeps_every_block(small_site, old_binary):
    site = small_site
    site.restart_worker("worker")
    site.write("/before", content(0, LENGTH))
    current = site.binary
    site.binary = old_binary
    site.restart_worker("worker")
    site.binary = current
    site.restart_masters()
    eventually(lambda: cached_bytes(site, "/before") == LENGTH, what="the worker to register")
    site.write("/between", content(1, LENGTH))
    site.restart_worker("worker")

    assert site.read("/before") == content(0, LENGTH)
    assert site.read("/between") == content(1, LENGTH)
    assert site.quarantined() == []


@pytest.mark.full
def test_failovers_a_deposed_leader_and_an_absence_drop_no_block(site):
    files = {}

    def write():
        path = f"/file{len(files)}"
        files[path] = content(len(files))
        site.write(path, files[path])

    write()
    site.kill_worker("second")
    for _ in range(2):
        site.restart_masters()
    site.restart_worker("second")
    write()
    deposed = site.leader()
    site.pause(deposed)
    write()
    site.resume(deposed)
    write()
    for worker in WORKERS:
        site.restart_worker(worker)

    assert site.quarantined() == []
    assert [path for path, data in files.items() if site.read(path) != data] == []
