"""Real processes for the official Python clients, on free ports: one `goosefs local` per session, groups of three masters."""

import gc
import os
import pathlib
import signal
import socket
import subprocess

import pytest
from launcher import START_SECONDS as START_SECONDS
from launcher import SMALL_JOURNAL, ServerProcess, command_line
from launcher import eventually as eventually
from launcher import get as get
from line import Line

# These build an earlier release, so a test that takes one is heavy even without the mark.
RELEASE_FIXTURES = {"old_binary", "sixth_binary", "fifth_binary", "third_binary", "recent_binary", "second_binary", "first_binary"}


def pytest_addoption(parser):
    parser.addoption("--full", action="store_true", help="add the heavy tests")
    parser.addoption("--heavy-only", action="store_true", help="run the heavy tests instead of the others")
    parser.addoption("--match", action="append", help="run only tests whose id or module contains one of these strings")
    parser.addoption("--allow-no-tests", action="store_true", help="succeed even if no test is selected")


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keeps the garbage collector from scanning the imported modules and the collected tests again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(config, items):
    def is_selected(item):
        is_heavy = bool(item.get_closest_marker("full") or RELEASE_FIXTURES.intersection(item.fixturenames))
        names = f"tests/python/{item.nodeid} {item.module.__name__}"
        matches = any(part in names for part in config.getoption("--match") or [""])
        return matches and (config.getoption("--full") or is_heavy == config.getoption("--heavy-only"))

    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)


def pytest_sessionfinish(session, exitstatus):
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.getoption("--allow-no-tests"):
        session.exitstatus = pytest.ExitCode.OK


class Ports:
    """Numbers that no connection is given and no other test process has: claimed in runs, as crates/tools/testkit/src/ports.rs does."""

    FIRST, END, RUN = 10_240, 32_768, 32

    def __init__(self):
        self.claims, self.runs = [], iter(range(self.FIRST, self.END, self.RUN))
        # By network namespace, because other namespaces do not see a claim.
        self.left = {}

    def claim(self):
        for first in self.runs:
            claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            try:
                claim.bind(f"\0goosefs-testkit-ports-{first}")
            except OSError:
                claim.close()
                continue
            self.claims.append(claim)
            return iter(range(first, first + self.RUN))
        raise AssertionError("all ports for tests are claimed")

    def next(self):
        namespace = os.readlink("/proc/thread-self/ns/net")
        while True:
            for port in self.left.get(namespace, ()):
                if is_free(port):
                    return port
            self.left[namespace] = self.claim()


def is_free(port):
    with socket.socket() as s:
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            s.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


PORTS = Ports()


def free_ports(count):
    return [PORTS.next() for _ in range(count)]


class Local:
    """`goosefs local`: a master and a worker in one process, all state under one directory."""

    def __init__(self, directory):
        self.binary = os.environ.get("GOOSEFS_BIN", "goosefs")
        self.directory = pathlib.Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        names = ["rpc", "web", "internal", "worker", "worker_web"]
        self.ports = dict(zip(names, free_ports(len(names))))
        self.process = None
        self.environment = None

    @property
    def address(self):
        return f"127.0.0.1:{self.ports['rpc']}"

    @property
    def worker_address(self):
        return f"127.0.0.1:{self.ports['worker']}"

    def settings(self):
        return {
            "goosefs.master.rpc.port": self.ports["rpc"],
            "goosefs.master.web.port": self.ports["web"],
            "goosefs.master.internal.rpc.port": self.ports["internal"],
            "goosefs.worker.rpc.port": self.ports["worker"],
            "goosefs.worker.web.port": self.ports["worker_web"],
            "goosefs.master.hostname": "127.0.0.1",
            "goosefs.worker.hostname": "127.0.0.1",
            **SMALL_JOURNAL,
        }

    def start(self):
        return self.serve(["local", "--dir", self.directory], self.settings())

    def serve(self, words, settings, **options):
        """Starts the server with this command, and waits until its master is ready."""
        command = command_line(self.binary, words, settings)
        self.process = ServerProcess(command, self.directory / "output.log", env=self.environment, **options)
        self.process.wait_for_http(self.ports["web"])
        return self

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self):
        if self.process and self.process.poll() is None:
            self.process.terminate()
            try:
                self.process.wait(30)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()

    def cli(self, *arguments):
        """Runs a command of ours against this cluster and returns its output."""
        command = [self.binary, *arguments, f"-Dgoosefs.master.rpc.addresses={self.address}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, f"{command}: {done.stderr}"
        return done.stdout

    @property
    def store(self):
        return self.directory / "ufs"


class Group:
    """Three masters and a worker, each a process."""

    MASTERS = range(3)

    def __init__(self, directory):
        self.binary = os.environ.get("GOOSEFS_BIN", "goosefs")
        self.directory = pathlib.Path(directory)
        (self.directory / "ufs").mkdir(parents=True)
        names = ["rpc", "web", "internal", "journal"]
        ports = free_ports(len(names) * len(self.MASTERS) + 2)
        self.worker_ports = ports[:2]
        self.ports = [dict(zip(names, ports[2 + len(names) * n :])) for n in self.MASTERS]
        # Between clients and each master.
        self.lines = [Line(port, self.ports[n]["rpc"]) for n, port in zip(self.MASTERS, free_ports(len(self.MASTERS)))]
        self.processes = {}
        self.environment = None

    def client_addresses(self):
        return ",".join(f"127.0.0.1:{line.port}" for line in self.lines)

    def addresses(self, name):
        return ",".join(f"127.0.0.1:{ports[name]}" for ports in self.ports)

    def settings(self, home):
        return {
            "goosefs.work.dir": self.directory / home,
            "goosefs.security.secret.key.file": self.directory / "secret.key",
            "goosefs.master.mount.table.root.ufs": self.directory / "ufs",
            "goosefs.master.hostname": "127.0.0.1",
            "goosefs.worker.hostname": "127.0.0.1",
            **SMALL_JOURNAL,
            "goosefs.master.rpc.addresses": self.addresses("rpc"),
            "goosefs.master.internal.rpc.addresses": self.addresses("internal"),
            "goosefs.master.embedded.journal.addresses": self.addresses("journal"),
            **{f"goosefs.{port}.bind.host": "127.0.0.1" for port in ["master", "master.web", "worker", "worker.web"]},
        }

    def command(self, words, home, settings=()):
        return command_line(self.binary, words, self.settings(home) | dict(settings))

    def master(self, n):
        keys = {"rpc": "rpc", "web": "web", "internal": "internal.rpc", "journal": "embedded.journal"}
        return {f"goosefs.master.{key}.port": self.ports[n][name] for name, key in keys.items()}

    def run(self, *words, settings=()):
        done = subprocess.run(self.command(words, words[0], settings), capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout

    def spawn(self, name, command):
        self.processes[name] = ServerProcess(command, self.directory / f"{name}.log", env=self.environment)
        return self.processes[name]

    def start_worker(self, name, rpc, web):
        settings = {"goosefs.worker.rpc.port": rpc, "goosefs.worker.web.port": web}
        self.spawn(name, self.command(["worker"], name, settings)).wait_for_http(web)

    def form(self):
        """Starts new masters, and waits for all of them. A majority elects a leader, but keeps the first feature level."""
        for n in self.MASTERS:
            self.format(n)
            self.start_master(n)
        for n in self.MASTERS:
            self.caught_up(n)

    def start(self):
        self.form()
        self.start_worker("worker", *self.worker_ports)
        return self

    def format(self, n):
        done = subprocess.run(self.command(["formatMaster"], f"master{n}", self.master(n)), capture_output=True, text=True)
        assert done.returncode == 0, done.stderr

    def start_master(self, n):
        self.spawn(f"master{n}", self.command(["master"], f"master{n}", self.master(n)))

    def kill(self, n):
        process = self.processes.pop(f"master{n}")
        process.kill()
        process.wait()

    def restart_masters(self):
        """Kills all masters, starts them again and waits for a leader."""
        for n in self.MASTERS:
            self.kill(n)
        for n in self.MASTERS:
            self.start_master(n)
        self.leader()

    def stop_master(self, n):
        process = self.processes.pop(f"master{n}")
        process.terminate()
        assert process.wait(START_SECONDS) == 0

    def metric(self, n, name):
        page = get(self.ports[n]["web"], "/metrics/prometheus") or ""
        values = [line.split()[1] for line in page.splitlines() if line.startswith(f"{name} ")]
        return int(values[0]) if values else None

    def leader(self):
        """Waits until a master leads; which."""
        found = eventually(
            lambda: [n for n in self.MASTERS if self.metric(n, "Master_IsLeader") == 1], START_SECONDS, "a master to lead"
        )
        return found[0]

    def caught_up(self, n):
        index = "Master_LastAppliedCommitJournalIndex"
        target = eventually(lambda: self.metric(self.leader(), index), START_SECONDS, "the leader to respond")
        eventually(lambda: (self.metric(n, index) or -1) >= target, START_SECONDS, f"master {n} to catch up")

    def elect(self, n):
        address = f"127.0.0.1:{self.ports[n]['journal']}"
        self.run("fsadmin", "journal", "quorum", "elect", "-address", address)

    def pause(self, n):
        self.processes[f"master{n}"].send_signal(signal.SIGSTOP)

    def resume(self, n):
        self.processes[f"master{n}"].send_signal(signal.SIGCONT)

    def stop(self):
        for line in self.lines:
            line.close()
        for process in self.processes.values():
            process.kill()
            process.wait()


@pytest.fixture
def group(tmp_path):
    cluster = Group(tmp_path / "group")
    try:
        yield cluster.start()
    finally:
        cluster.stop()


def rounds(few):
    """How often a random test repeats: `few`, or what the night says."""
    return int(os.environ.get("GOOSEFS_TEST_ROUNDS", few))


@pytest.fixture(scope="session")
def local(tmp_path_factory):
    cluster = Local(tmp_path_factory.mktemp("goosefs")).start()
    yield cluster
    cluster.stop()


@pytest.fixture
def own_local(tmp_path):
    cluster = Local(tmp_path / "goosefs").start()
    yield cluster
    cluster.stop()


def config_for(cluster, **properties):
    import goosefs

    # One worker: two durable replicas cannot be had, so an asynchronous write asks for one.
    # With properties, the client takes the address from them alone.
    base = {
        "goosefs.master.rpc.addresses": cluster.address,
        "goosefs.user.file.replication.durable": "1",
        "goosefs.user.file.replication.durable.min": "1",
    }
    base.update(properties)
    return goosefs.Config(cluster.address, properties=base)


@pytest.fixture
def fs(local):
    import goosefs

    client = goosefs.Goosefs(config_for(local))
    yield client
    client.close()


@pytest.fixture
def folder(fs, request):
    """A directory of the test's own."""
    name = "".join(c if c.isalnum() else "_" for c in request.node.name)
    path = f"/{name}"
    fs.mkdir(path, recursive=True)
    return path
