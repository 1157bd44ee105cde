"""A group of three masters with workers on different loopback hosts, and a bucket at /data."""

import contextlib
import getpass
import json
import random
import signal
import subprocess

import goosefs
import pytest

from conftest import Group, eventually, free_ports
from stores.cluster import store_flags
from stores.conftest import *  # noqa: F403
from stores.s3 import clean_environment

SECONDS = 120
KIB, MIB = 1 << 10, 1 << 20
# For tests whose clients are all newer than the last change of the worker list.
SHORT_LISTS = {"goosefs.master.worker.list.lifetime": "1s"}
LATE_UPLOADS = {"goosefs.user.file.persistence.initial.wait.time": "1h"}
ONE_REPLICA = {"goosefs.user.file.replication.durable": "1", "goosefs.user.file.replication.durable.min": "1"}


def content(seed, size=40 * KIB):
    return random.Random(seed).randbytes(size)


class Fleet(Group):
    """Worker `n` has the host `host(n)`, and keeps its ports and its cache when it is started again."""

    def __init__(self, directory, settings):
        super().__init__(directory)
        self.overrides = dict(settings)
        self.environment = clean_environment()
        self.workers = {}
        self.clients = []
        self.address = self.addresses("rpc")

    def settings(self, home):
        return super().settings(home) | self.overrides

    def host(self, n):
        return f"127.0.1.{n + 1}"

    def spawn_workers(self, *numbers, quota="1GB"):
        for n in numbers:
            rpc, web = self.workers.setdefault(n, free_ports(2))
            settings = {
                "goosefs.worker.hostname": self.host(n),
                "goosefs.worker.bind.host": self.host(n),
                "goosefs.worker.web.bind.host": "127.0.0.1",
                "goosefs.worker.rpc.port": rpc,
                "goosefs.worker.web.port": web,
                "goosefs.worker.tieredstore.level0.dirs.quota": quota,
            }
            self.spawn(f"worker{n}", self.command(["worker"], f"worker{n}", settings))

    def start_workers(self, *numbers, **options):
        self.spawn_workers(*numbers, **options)
        for n in numbers:
            self.worker(n).wait_for_http(self.workers[n][1])
            eventually(lambda: self.state(n) not in ("REGISTERING", "STOPPED", "LOST"), SECONDS, "registration")  # noqa: B023

    def blocks(self, n):
        """Returns the data files in the cache of worker `n`."""
        return sorted((self.directory / f"worker{n}").glob("**/*.data"))

    def worker(self, n):
        return self.processes[f"worker{n}"]

    def stop_worker(self, n):
        self.worker(n).terminate()
        assert self.worker(n).wait(SECONDS) == 0

    @contextlib.contextmanager
    def paused_worker(self, n):
        self.worker(n).send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.worker(n).send_signal(signal.SIGCONT)

    def attempt(self, *words, settings=()):
        """Runs a command that may fail."""
        command = self.command(words, "cli", settings)
        return subprocess.run(command, capture_output=True, text=True, timeout=2 * SECONDS, check=False)

    def admin(self, verb, n, *flags):
        """Runs `fsadmin worker VERB` for one worker, and returns its entry."""
        done = self.attempt("fsadmin", "worker", verb, self.host(n), "--json", *flags)
        assert done.returncode == 0, done.stderr
        [worker] = json.loads(done.stdout)["workers"]
        return worker

    def state(self, n):
        return self.admin("ls", n)["state"]

    def fail_over(self):
        leader = self.leader()
        self.kill(leader)
        self.leader()
        self.start_master(leader)

    def client(self, **properties):
        """Returns an official client, which has fetched the current worker list."""
        base = {"goosefs.master.rpc.addresses": self.address, "goosefs.security.login.username": getpass.getuser()}
        self.clients.append(goosefs.Goosefs(goosefs.Config(self.address.split(",")[0], properties=base | properties)))
        self.clients[-1].write_file(f"/client-{len(self.clients)}", b"x", write_type=goosefs.WriteType.Through)
        return self.clients[-1]

    def stop(self):
        try:
            for client in self.clients:
                client.close()
        finally:
            super().stop()


@pytest.fixture
def start_fleet(tmp_path, bucket, proxy):
    def start(workers, settings=SHORT_LISTS, endpoint=proxy.endpoint, flags=()):
        fleet = Fleet(tmp_path / "fleet", settings)
        stack.callback(fleet.stop)
        fleet.form()
        fleet.start_workers(*range(workers))
        fleet.run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(endpoint), *flags)
        return fleet

    with contextlib.ExitStack() as stack:
        yield start


def write_files(client, prefix, write_type, count=24):
    """Writes enough files that each of a few workers gets some, and returns their contents by path."""
    files = {f"{prefix}{n}": content(f"{prefix}{n}") for n in range(count)}
    for path, data in files.items():
        client.write_file(path, data, write_type=write_type)
    return files


def check_files(client, files):
    assert [path for path, data in files.items() if client.read_file(path) != data] == []


def write_pending(fleet, tmp_path, count=12):
    """Writes ASYNC_THROUGH files with one replica, whose uploads are not due for an hour."""
    source = tmp_path / "pending"
    source.mkdir()
    files = {f"/data/pending/{n}": content(n) for n in range(count)}
    for path, data in files.items():
        (source / path.split("/")[-1]).write_bytes(data)
    settings = LATE_UPLOADS | ONE_REPLICA | {"goosefs.user.file.writetype.default": "ASYNC_THROUGH"}
    fleet.run("fs", "copyFromLocal", source, "/data/pending", settings=settings)
    return files
