"""A real ZooKeeper server on loopback, and three masters with a worker in ZooKeeper mode."""

import getpass
import socket
import subprocess

import goosefs

from conftest import START_SECONDS, Group, eventually, free_ports
from launcher import ServerProcess
from line import Line
from stores import jvm
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

FOLDER = "goosefs.master.journal.folder"
OPTION = "goosefs.master.journal.ufs.option."


class ZooKeeper:
    """One server. It accepts session timeouts from 2 to 20 ticks."""

    def __init__(self, directory, tick_ms=500):
        self.directory = directory
        (self.port,) = free_ports(1)
        self.address = f"127.0.0.1:{self.port}"
        settings = {
            "tickTime": tick_ms,
            "dataDir": directory / "data",
            "clientPortAddress": "127.0.0.1",
            "clientPort": self.port,
            "maxClientCnxns": 0,
            "admin.enableServer": "false",
        }
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "zoo.cfg").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def start(self):
        command = [
            "java",
            "-Xmx128m",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            "-Dzookeeper.jmx.log4j.disable=true",
        ]
        command += ["-cp", jvm.classpath("zookeeper"), "org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg"]
        self.process = ServerProcess(command, self.directory / "output.log", cwd=self.directory)
        self.process.wait_until(self._is_serving)
        return self

    def kill(self, *_):
        self.process.close()

    __enter__, __exit__ = start, kill

    def _is_serving(self):
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=2) as connection:
                connection.sendall(b"srvr")
                return b"Mode: standalone" in connection.makefile("rb").read()
        except OSError:
            return False


class SharedGroup(Group):
    """Only official clients get a list of masters. `uses_raft` switches to Raft's settings at the next start."""

    def __init__(self, directory, zookeeper_port, folder, settings=()):
        super().__init__(directory)
        self.environment = clean_environment()
        self.folder = str(folder)
        self.uses_raft = False
        self.overrides = dict(settings)
        self.master_overrides = [{} for _ in self.MASTERS]
        self.zookeeper_address = f"127.0.0.1:{zookeeper_port}"
        # Between each master and ZooKeeper.
        self.zookeeper_lines = [Line(port, zookeeper_port) for port in free_ports(len(self.MASTERS))]
        self._clients = []

    def settings(self, home):
        settings = super().settings(home) | {f"goosefs.{role}.bind.host": "127.0.0.1" for role in ["master", "worker"]}
        if not self.uses_raft:
            settings = {key: value for key, value in settings.items() if not key.endswith(".addresses")} | {
                "goosefs.zookeeper.enabled": "true",
                "goosefs.zookeeper.address": self.zookeeper_address,
                # Groups share no parent, because one with a digest closes the nodes that it creates.
                "goosefs.zookeeper.election.path": f"/goosefs-{self.ports[0]['rpc']}/election",
                "goosefs.zookeeper.session.timeout": "4s",
                "goosefs.master.journal.type": "UFS",
                FOLDER: self.folder,
            }
        return settings | self.overrides

    def master(self, n):
        address = {"goosefs.zookeeper.address": f"127.0.0.1:{self.zookeeper_lines[n].port}"}
        return super().master(n) | address | self.master_overrides[n]

    def address(self, n):
        return f"127.0.0.1:{self.ports[n]['rpc']}"

    def on_master(self, n, *words, settings=()):
        """Runs a command with the settings of master `n`, and returns its `CompletedProcess`."""
        command = self.command(words, f"master{n}", self.master(n) | dict(settings))
        return subprocess.run(command, capture_output=True, text=True, timeout=120, env=clean_environment())

    def format(self, n):
        done = self.on_master(n, "formatMaster", "-s")
        assert done.returncode == 0, done.stderr

    def migrate(self, n):
        done = self.on_master(n, "migrateJournal", "--from", self.folder)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start(self):
        super().start()
        if not self.uses_raft:
            for n in self.MASTERS:
                self.wait_until_registered(n)
        return self

    def wait_until_registered(self, n):
        eventually(lambda: self.address(n) in self.run("fs", "masterInfo"), START_SECONDS, f"master {n} to register")

    def restart_worker(self):
        process = self.processes["worker"]
        process.terminate()
        process.wait(START_SECONDS)
        self.start_worker("worker", *self.worker_ports)

    def successor(self, former):
        """Waits until another master than `former` leads, and returns it."""
        others = [n for n in self.MASTERS if n != former]
        return eventually(lambda: [n for n in others if self.leads(n)], START_SECONDS, "a successor")[0]

    def leads(self, n):
        return self.metric(n, "Master_IsLeader") == 1

    def log(self, n):
        return (self.directory / f"master{n}.log").read_text(errors="replace")

    def client(self, addresses=None):
        """Returns an official Python client."""
        addresses = addresses or self.addresses("rpc")
        properties = {
            "goosefs.master.rpc.addresses": addresses,
            "goosefs.security.login.username": getpass.getuser(),
            "goosefs.user.network.rpc.timeout": "10s",
        }
        self._clients.append(goosefs.Goosefs(goosefs.Config(addresses.split(",")[0], properties=properties)))
        return self._clients[-1]

    def stop(self):
        try:
            for client in self._clients:
                client.close()
        finally:
            for line in self.zookeeper_lines:
                line.close()
            super().stop()


def s3_options(endpoint):
    """Returns the settings for a shared journal on a test server."""
    options = {
        "goosefs.underfs.s3.endpoint": endpoint,
        "goosefs.underfs.s3.region": REGION,
        "goosefs.underfs.s3.disable.dns.buckets": "true",
        "s3a.accessKeyId": ACCESS_KEY,
        "s3a.secretKey": SECRET_KEY,
    }
    return {OPTION + key: value for key, value in options.items()}
