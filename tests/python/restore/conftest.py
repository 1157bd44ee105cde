import getpass
import json
import subprocess

import pytest

from conftest import Group, eventually, free_ports
from stores.conftest import bucket, minio_server, moto_server, old_binary, proxy, s3_server  # noqa: F401

BLOCK_BYTES = 1 << 20
WORKERS = ["worker", "second"]


class Site(Group):
    """Three masters and two workers, with small blocks and an audit log."""

    def settings(self, home):
        return super().settings(home) | {
            "goosefs.security.login.username": getpass.getuser(),
            "goosefs.user.block.size.bytes.default": BLOCK_BYTES,
            "goosefs.master.audit.logging.enabled": "true",
            "goosefs.master.audit.logging.file": self.directory / f"{home}.audit",
        }

    def start(self):
        self.ports_of = {"worker": self.worker_ports, "second": free_ports(2)}
        super().start()
        self.restart_worker("second")
        return self

    def attempt(self, *words, settings=()):
        return subprocess.run(self.command(words, words[0], settings), capture_output=True, text=True, timeout=120)

    def address(self, worker):
        return f"127.0.0.1:{self.ports_of[worker][0]}"

    def kill_worker(self, name):
        self.processes.pop(name).close()

    def restart_worker(self, name):
        if name in self.processes:
            self.kill_worker(name)
        self.start_worker(name, *self.ports_of[name])

    def write(self, path, data, write_type="MUST_CACHE"):
        source = self.directory / "source"
        source.write_bytes(data)
        self.run("fs", "copyFromLocal", source, path, settings={"goosefs.user.file.writetype.default": write_type})

    def read(self, path):
        return subprocess.run(self.command(["fs", "cat", path], "fs"), capture_output=True, timeout=120).stdout

    def back_up(self):
        self.run("fsadmin", "backup", "--local", self.directory / "backups")
        return max((self.directory / "backups").iterdir())

    def restore(self, backup):
        """Replaces all masters with one that starts from the backup, and returns what the restore printed."""
        for n in self.MASTERS:
            if f"master{n}" in self.processes:
                self.kill(n)
        output = self.format_master(0, "--from-backup", backup)
        self.leader()
        return output

    def add_master(self, n):
        self.format_master(n, "--join")
        self.run("fsadmin", "journal", "quorum", "add", "-address", f"127.0.0.1:{self.ports[n]['journal']}")

    def format_master(self, n, *options):
        settings = self.master(n) | {"goosefs.work.dir": self.directory / f"master{n}"}
        output = self.run("formatMaster", "--force", *options, settings=settings)
        self.start_master(n)
        return output

    def quarantined(self):
        """Waits until every worker is live, and returns the entries of `quarantine ls`."""

        def listing():
            done = self.attempt("fsadmin", "quarantine", "ls", "--json")
            document = json.loads(done.stdout) if done.returncode == 0 else None
            return document if document and not document["warnings"] else None

        return eventually(listing, 60, "every worker to register")["files"]


@pytest.fixture
def site(tmp_path):
    cluster = Site(tmp_path / "site")
    try:
        yield cluster.start()
    finally:
        cluster.stop()
