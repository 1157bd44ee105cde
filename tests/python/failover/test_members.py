"""Workers and our clients learn the masters from any one of them."""

import contextlib
import getpass
import json

import pytest

from conftest import Group, eventually, free_ports, get
from s3.gateway import Endpoint, proxy_process, read

SECONDS = 60


class ChangingGroup(Group):
    """A group whose settings name the masters in `MASTERS` at the time that a server starts."""

    def addresses(self, name):
        return ",".join(self.address(n, name) for n in self.MASTERS)

    def address(self, n, name):
        return f"127.0.0.1:{self.ports[n][name]}"

    def start_worker_with(self, addresses):
        rpc, web = self.worker_ports
        settings = {
            "goosefs.worker.rpc.port": rpc,
            "goosefs.worker.web.port": web,
            "goosefs.master.internal.rpc.addresses": ",".join(addresses),
        }
        self.spawn("worker", self.command(["worker"], "worker", settings)).wait_for_http(web)

    def registrations(self):
        return json.loads(get(self.worker_ports[1], "/metrics/json"))["registrations"]

    def replace(self, old):
        """Adds a master at new ports, makes it the leader, and removes `old`. Returns the new master."""
        new = len(self.ports)
        self.ports.append(dict(zip(self.ports[0], free_ports(4), strict=True)))
        self.MASTERS = [*self.MASTERS, new]
        joining = self.command(["formatMaster", "--join"], f"master{new}", self.master(new))
        assert self.spawn("format", joining).wait(SECONDS) == 0
        self.start_master(new)
        self.run("fsadmin", "journal", "quorum", "add", "-address", self.address(new, "journal"))
        self.elect(new)
        self.run("fsadmin", "journal", "quorum", "remove", "-address", self.address(old, "journal"))
        self.MASTERS.remove(old)
        self.kill(old)
        return new

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()


@pytest.fixture
def start_group(tmp_path):
    def start(name="group"):
        group = ChangingGroup(tmp_path / name)
        stack.callback(group.stop)
        group.form()
        return group

    with contextlib.ExitStack() as stack:
        yield start


def test_one_standby_is_enough_to_find_the_group(start_group, tmp_path):
    group = start_group()
    standby = (group.leader() + 1) % 3
    group.start_worker_with([group.address(standby, "internal")])
    eventually(lambda: group.registrations() >= 3, SECONDS, "registration with every master")
    (tmp_path / "source").write_text("content")
    only_standby = {"goosefs.master.rpc.addresses": group.address(standby, "rpc")}
    group.run("fs", "copyFromLocal", tmp_path / "source", "/file", settings=only_standby)
    assert group.run("fs", "cat", "/file", settings=only_standby) == "content"


def test_a_worker_registers_once_with_a_master_that_has_several_names(start_group):
    group = start_group()
    aliases = [f"localhost:{ports['internal']}" for ports in group.ports[:2]]
    group.start_worker_with([*aliases, group.address(0, "internal")])
    eventually(lambda: group.registrations() >= 3, SECONDS, "registration with every master")

    def heartbeats():
        return json.loads(get(group.worker_ports[1], "/metrics/json"))["heartbeats"]

    target = heartbeats() + 12
    eventually(lambda: heartbeats() >= target, SECONDS, "further heartbeats")
    assert [group.log(f"master{n}").count("worker registered") for n in group.MASTERS] == [1, 1, 1]
    assert group.log("worker").count("learned the address of a master") == 1


@pytest.mark.full
def test_a_worker_and_a_gateway_outlive_all_of_their_masters(start_group, tmp_path):
    group = start_group()
    group.start_worker_with(group.addresses("internal").split(","))
    (tmp_path / "store").mkdir()
    group.run("ns", "create", "data", f"file://{tmp_path / 'store'}", "--wPolicy", "CACHE_THROUGH")
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        s3 = Endpoint.create_key(group.run, port, getpass.getuser()).client()
        s3.put_object(Bucket="data", Key="first", Body=b"first")
        for old in range(3):
            new = group.replace(old)
            s3.put_object(Bucket="data", Key=f"after-{old}", Body=b"after")
            eventually(lambda: "worker registered" in group.log(f"master{new}"), SECONDS, "registration")  # noqa: B023

        # Another cluster, with its own key, takes over the configured addresses.
        other = ChangingGroup(tmp_path / "other")
        other.ports = group.ports[:3]
        with contextlib.ExitStack() as stack:
            stack.callback(other.stop)
            other.form()
            group.kill(group.leader())
            s3.put_object(Bucket="data", Key="last", Body=b"last")
            assert read(s3, "first") == b"first"
    assert sorted(path.name for path in (tmp_path / "store").iterdir()) == [
        *(f"after-{old}" for old in range(3)),
        "first",
        "last",
    ]


def test_a_worker_restarts_while_its_only_configured_master_is_down(start_group):
    group = start_group()
    standby = (group.leader() + 1) % 3
    configured = [group.address(standby, "internal")]
    group.start_worker_with(configured)
    eventually(lambda: list((group.directory / "worker").rglob("masters")), SECONDS, "the stored addresses")
    group.processes["worker"].close()
    group.kill(standby)
    group.start_worker_with(configured)
    eventually(lambda: group.registrations() >= 2, SECONDS, "registration with the other masters")
