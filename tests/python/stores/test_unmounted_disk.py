"""A worker does not start a new cache on the empty mount point of its disk."""

import contextlib
import itertools
import shutil
import subprocess

import pytest

from conftest import START_SECONDS, eventually, free_ports
from launcher import ServerProcess, command_line


class Worker:
    """A second worker of `cluster`. Its disk is a new tmpfs in a private mount namespace at each mounted run."""

    def __init__(self, cluster, directory, medium):
        self.cluster, self.directory, self.disk = cluster, directory, directory / "ssd 1"
        self.disk.mkdir(parents=True)
        rpc, self.web = free_ports(2)
        self.settings = cluster.settings() | {
            "goosefs.work.dir": directory / "work",
            "goosefs.security.secret.key.file": cluster.directory / "secret.key",
            "goosefs.worker.bind.host": "127.0.0.1",
            "goosefs.worker.web.bind.host": "127.0.0.1",
            "goosefs.worker.rpc.port": rpc,
            "goosefs.worker.web.port": self.web,
            "goosefs.worker.tieredstore.level0.alias": medium,
            "goosefs.worker.tieredstore.level0.dirs.path": self.disk / "cache",
            "goosefs.worker.tieredstore.level0.dirs.quota": "64MB",
        }

    def command(self, words, is_mounted):
        mount = ["unshare", "--mount", "sh", "-ec", 'mount -t tmpfs tmpfs "$0"; exec "$@"', self.disk]
        return (mount if is_mounted else []) + command_line(self.cluster.binary, words, self.settings)

    def run(self, *words, is_mounted):
        command = self.command(words, is_mounted)
        options = {"capture_output": True, "text": True, "timeout": START_SECONDS}
        return subprocess.run(command, env=self.cluster.environment, **options)

    def start_and_stop(self, is_mounted):
        command = self.command(["worker"], is_mounted)
        with contextlib.closing(ServerProcess(command, self.directory / "log", env=self.cluster.environment)) as server:
            server.wait_for_http(self.web, "/healthz")


@pytest.fixture
def new_worker(start_local, tmp_path):
    if subprocess.run(["unshare", "--mount", "mount", "-t", "tmpfs", "tmpfs", tmp_path]).returncode:
        pytest.skip("mounting a tmpfs needs root")
    return lambda medium: Worker(start_local(), tmp_path / "worker", medium)


@pytest.mark.parametrize("first_use", ["formatWorker", "worker"])
def test_a_worker_refuses_an_unmounted_disk_until_it_is_formatted(new_worker, first_use):
    worker = new_worker("SSD")
    if first_use == "worker":
        worker.start_and_stop(is_mounted=True)
    else:
        assert worker.run("formatWorker", is_mounted=True).returncode == 0

    done = worker.run("worker", is_mounted=False)
    assert done.returncode == 1 and f"not mounted at {worker.disk};" in done.stderr
    assert not list(worker.disk.iterdir())

    # A disk that is mounted but empty, like a wiped instance disk, needs no format.
    worker.start_and_stop(is_mounted=True)
    assert worker.run("formatWorker", "-s", is_mounted=False).returncode == 0
    worker.start_and_stop(is_mounted=False)
    assert (worker.disk / "cache/identity.json").exists()


def test_a_memory_tier_starts_without_its_tmpfs(new_worker):
    worker = new_worker("MEM")
    worker.start_and_stop(is_mounted=True)
    worker.start_and_stop(is_mounted=False)
    assert (worker.disk / "cache/identity.json").exists()


@pytest.mark.full
def test_the_doctors_advice_returns_a_deleted_cache_directory_to_service(start_local, tmp_path):
    def caches_a_new_file():
        name = f"f{next(numbers)}"
        (cluster.store / name).write_text("x" * (4 << 20))
        cluster.cli("fs", "ls", "-f", "/")
        cluster.run("fs", "load", f"/{name}")
        return cluster.worker_address in cluster.cli("fs", "location", f"/{name}")

    numbers = itertools.count()
    cache = tmp_path / "disk"
    cluster = start_local({"goosefs.worker.tieredstore.level0.dirs.path": cache})
    eventually(caches_a_new_file)
    # The worker writes files of its own at any time, so the directory must vanish in one step.
    shutil.rmtree(cache.rename(tmp_path / "deleted"))
    assert not caches_a_new_file()
    eventually(lambda: "then run goosefs fsadmin reloadWorker" in cluster.run("fsadmin", "doctor").stdout)

    cache.mkdir()
    cluster.cli("fsadmin", "reloadWorker")
    eventually(lambda: cluster.run("fsadmin", "doctor").stdout.startswith("Nothing is wrong"))
    eventually(caches_a_new_file)
