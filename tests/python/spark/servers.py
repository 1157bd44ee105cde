"""A master and a worker in separate processes, so that each can be killed or stopped."""

import contextlib
import signal
import subprocess

from conftest import START_SECONDS, eventually, get
from stores.cluster import Cluster

OUTAGES = ["master-dead", "master-hung", "worker-dead", "worker-hung"]


class Servers(Cluster):
    def __init__(self, directory, settings=()):
        super().__init__(directory, settings)
        self.processes = {}

    def start(self):
        assert self._spawn("formatMaster").wait() == 0, self.output()
        self._start("master")
        self._start("worker")
        return self

    @contextlib.contextmanager
    def outage(self, name):
        """Applies one of `OUTAGES` for the duration of the block."""
        role, fault = name.split("-")
        process = self.processes[role]
        if fault == "hung":
            process.send_signal(signal.SIGSTOP)
            yield
            process.send_signal(signal.SIGCONT)
        else:
            process.kill()
            process.wait()
            yield
            self._start(role)

    def metric(self, name):
        """Returns a metric of the master, or 0 if it is absent."""
        lines = get(self.ports["web"], "/metrics/prometheus").splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def _start(self, role):
        process = self.processes[role] = self._spawn(role)

        def ready():
            assert process.poll() is None, self.output()
            return get(self.ports["web" if role == "master" else "worker_web"], "/readyz") is not None

        eventually(ready, START_SECONDS, f"the {role} to be ready")

    def _spawn(self, command):
        settings = self.settings() | {
            "goosefs.work.dir": self.directory,
            "goosefs.security.secret.key.file": self.directory / "secret.key",
            "goosefs.master.bind.host": "127.0.0.1",
            "goosefs.worker.bind.host": "127.0.0.1",
        }
        flags = [f"-D{key}={value}" for key, value in (settings | self.overrides).items()]
        with open(self.directory / "output.log", "ab") as log:
            process = subprocess.Popen([self.binary, command, *flags], env=self.environment, stdout=log, stderr=log)
        self._commands.append(process)
        return process
