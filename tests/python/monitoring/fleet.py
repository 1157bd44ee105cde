"""Three masters, two workers and a bucket at /data, on small disks that a test can fill."""

import contextlib
import getpass
import json
import os
import subprocess
from pathlib import Path

import goosefs
import pytest

from conftest import Group, eventually, free_ports, get
from stores.cluster import store_flags
from stores.proxy import Proxy
from stores.s3 import Bucket, clean_environment

SECONDS = 120
MIB = 1 << 20
DISKS = {"cache0": 64 * MIB, "cache1": 64 * MIB, "metastores": 256 * MIB, "audit": 4 * MIB}


class Fleet(Group):
    """Each of `DISKS` is a tmpfs in a private mount namespace, which all processes join."""

    WORKERS = range(2)

    def __init__(self, directory, settings=()):
        super().__init__(directory)
        self.overrides = dict(settings)
        self.environment = clean_environment()
        self.workers = [free_ports(2) for _ in self.WORKERS]
        self.address = self.addresses("rpc")
        self.namespace = None

    def mount_disks(self):
        mounts = [f"mkdir {name}; mount -t tmpfs -o size={size} tmpfs {name}" for name, size in DISKS.items()]
        # The namespace lasts until the pipe to `cat` closes.
        command = ["unshare", "--mount", "sh", "-ec", "; ".join([*mounts, "echo mounted; exec cat"])]
        self.namespace = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        if not self.namespace.stdout.readline():
            pytest.skip("mounting a tmpfs needs root")

    def disk(self, name):
        """Returns the path at which the test sees a disk."""
        return Path(f"/proc/{self.namespace.pid}/root{self.directory}/{name}")

    def cache(self, n):
        """Returns a worker's storage directory, as the worker names it."""
        return str(self.directory / f"cache{n}/cache")

    def settings(self, home):
        own = {
            "goosefs.master.worker.timeout": "8s",
            "goosefs.master.worker.list.lifetime": "1s",
            "goosefs.master.ufs.active.sync.interval": "1s",
            "goosefs.master.journal.log.size.bytes.max": "4MB",
            "goosefs.master.metastore.dir": self.directory / "metastores" / home,
            "goosefs.master.audit.logging.enabled": "true",
            "goosefs.master.audit.logging.file": self.directory / "audit" / f"{home}.log",
            "goosefs.master.audit.logging.max.size": "1MB",
            "goosefs.user.file.replication.durable": 1,
            "goosefs.user.file.replication.durable.min": 1,
        }
        return super().settings(home) | own | self.overrides

    def command(self, words, home, settings=()):
        return ["nsenter", "--mount", f"--target={self.namespace.pid}", *super().command(words, home, settings)]

    def start(self):
        self.mount_disks()
        self.form()
        for n in self.WORKERS:
            self.start_worker(n)
        return self

    def start_worker(self, n, settings=()):
        own = {
            "goosefs.worker.rpc.port": self.workers[n][0],
            "goosefs.worker.web.port": self.workers[n][1],
            "goosefs.worker.tieredstore.level0.alias": "SSD",
            "goosefs.worker.tieredstore.level0.dirs.path": self.cache(n),
            "goosefs.worker.tieredstore.level0.dirs.quota": "48MB",
        }
        command = self.command(["worker"], f"worker{n}", own | dict(settings))
        self.spawn(f"worker{n}", command).wait_for_http(self.workers[n][1])

    def worker_address(self, n):
        return f"127.0.0.1:{self.workers[n][0]}"

    def master_ports(self):
        return [ports["web"] for ports in self.ports]

    def web_ports(self):
        return self.master_ports() + [web for _, web in self.workers]

    def attempt(self, *words, settings=()):
        """Runs a command that may fail."""
        return subprocess.run(self.command(words, "cli", settings), capture_output=True, text=True, timeout=SECONDS)

    def cli(self, *words):
        return self.run(*words)

    def document(self, *words, settings=()):
        return json.loads(self.attempt("fsadmin", *words, "--json", settings=settings).stdout or "null")

    def write(self, path, size, write_type):
        """Writes random bytes, and returns whether that succeeded."""
        source = self.directory / "source"
        source.write_bytes(os.urandom(size))
        settings = {"goosefs.user.file.writetype.default": write_type}
        return self.attempt("fs", "cp", f"file://{source}", path, settings=settings).returncode == 0

    @contextlib.contextmanager
    def client(self):
        properties = {
            "goosefs.master.rpc.addresses": self.address,
            "goosefs.security.login.username": getpass.getuser(),
        }
        config = goosefs.Config(self.address.split(",")[0], properties=properties)
        with contextlib.closing(goosefs.Goosefs(config)) as client:
            yield client

    @contextlib.contextmanager
    def filled(self, disk, free_bytes=0):
        """Occupies a disk as another program would. Yields a function that also takes what has been freed since."""
        filler = self.disk(disk) / "filler"

        def fill():
            space = os.statvfs(filler.parent)
            with contextlib.suppress(OSError), open(filler, "ab", buffering=0) as file:
                os.posix_fallocate(file.fileno(), file.tell(), space.f_bavail * space.f_frsize - free_bytes)

        fill()
        try:
            yield fill
        finally:
            filler.unlink()

    def fail_over(self):
        """Kills the leader, and restarts it once another master leads."""
        old = self.leader()
        self.kill(old)
        self.leader()
        self.start_master(old)
        eventually(lambda: get(self.ports[old]["web"], "/readyz"), SECONDS, "the old leader to be ready")

    def stop(self):
        super().stop()
        if self.namespace:
            self.namespace.communicate()


@contextlib.contextmanager
def running_fleet(directory, server, settings=()):
    """Yields a fleet with the attributes `bucket`, and `proxy` through which it reaches the bucket."""
    fleet = Fleet(directory, settings)
    with Proxy(server.port) as fleet.proxy:
        try:
            fleet.start()
            fleet.bucket = Bucket(server)
            fleet.run("ns", "create", "data", f"s3://{fleet.bucket.name}/", *store_flags(fleet.proxy.endpoint))
            yield fleet
        finally:
            fleet.stop()
