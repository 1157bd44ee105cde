"""Mistakes in a first cluster of several hosts. Each is refused or reported before it loses data."""

import json
import shutil
import subprocess

import pytest

from conftest import Group, eventually


class Hosts(Group):
    """A group whose servers can each have their own directory under the root store's path, or their own settings."""

    def __init__(self, directory):
        super().__init__(directory)
        self.private_stores = set()
        self.overrides = {}

    def settings(self, home):
        settings = super().settings(home) | self.overrides.get(home, {})
        return {key: value for key, value in settings.items() if value is not None}

    def spawn(self, name, command):
        if name in self.private_stores:
            if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
                pytest.skip("mount namespaces need root")
            own = self.directory / f"{name}-ufs"
            own.mkdir()
            script = 'mount --bind "$1" "$2" && shift 2 && exec "$@"'
            command = ["unshare", "--mount", "sh", "-c", script, "sh", own, self.directory / "ufs", *command]
        return super().spawn(name, command)

    def fails(self, *words):
        done = subprocess.run(self.command(words, "client"), capture_output=True, text=True, timeout=120)
        assert done.returncode == 1, done
        return done.stdout + done.stderr


@pytest.fixture
def hosts(tmp_path):
    hosts = Hosts(tmp_path / "hosts")
    yield hosts
    hosts.stop()


def test_a_worker_refuses_to_write_into_a_directory_of_its_own(hosts):
    hosts.private_stores = {"worker"}
    hosts.start()
    assert "does not share" in hosts.fails("fs", "copyFromLocal", __file__, "/f")
    assert "does not share" in hosts.fails("runTests")
    assert hosts.run("fs", "ls", "/") == ""
    assert "sees another directory" in hosts.fails("doctor")

    hosts.run("fs", "copyFromLocal", __file__, "/cached", "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
    hosts.fails("fs", "persist", "--timeout", "1s", "/cached")
    eventually(lambda: "cannot persist a file" in hosts.processes["worker"].output())
    assert " PERSISTED" not in hosts.run("fs", "ls", "-f", "/")
    assert __doc__ in hosts.run("fs", "cat", "/cached")
    eventually(lambda: not list((hosts.directory / "worker-ufs").iterdir()))


def test_doctor_names_a_standby_with_a_directory_of_its_own(hosts):
    hosts.start()
    eventually(lambda: json.loads(hosts.run("doctor", "--json"))["paths"] == [])
    standby = (hosts.leader() + 1) % 3
    hosts.kill(standby)
    assert "was not compared" in hosts.run("doctor")
    hosts.private_stores = {f"master{standby}"}
    hosts.start_master(standby)
    hosts.caught_up(standby)
    assert f"master 127.0.0.1:{hosts.ports[standby]['internal']} sees another directory" in hosts.fails("doctor")


def replace_the_leader_by(hosts, successor):
    """Restarts a standby, and makes it lead once the present leader has recorded its directory."""
    leader = hosts.processes[f"master{hosts.leader()}"]
    eventually(lambda: "recorded the directory" in leader.output())
    hosts.kill(successor)
    hosts.start_master(successor)
    hosts.caught_up(successor)
    hosts.elect(successor)


def test_a_leader_with_a_directory_of_its_own_hands_over_and_hides_no_file(hosts):
    hosts.start()
    hosts.run("fs", "copyFromLocal", __file__, "/d/f")
    standby = (hosts.leader() + 1) % 3
    hosts.private_stores = {f"master{standby}"}
    replace_the_leader_by(hosts, standby)

    def has_handed_over():
        done = subprocess.run(
            hosts.command(["fs", "ls", "-f", "/d"], "client"), capture_output=True, text=True, timeout=120
        )
        assert "/d/f" in done.stdout or "sees another directory" in done.stderr, done
        return hosts.leader() != standby

    eventually(has_handed_over, 120)
    assert __doc__ in hosts.run("fs", "cat", "/d/f")
    assert not list((hosts.directory / f"master{standby}-ufs").iterdir())


@pytest.mark.parametrize("change", ["emptied", "copied"])
def test_a_new_leader_accepts_a_shared_directory_that_was_emptied_or_copied(hosts, change):
    hosts.start()
    hosts.run("fs", "copyFromLocal", __file__, "/f")
    store = hosts.directory / "ufs"
    if change == "emptied":
        (store / "f").unlink()
    else:
        shutil.copytree(store.rename(hosts.directory / "old"), store)
    (store / "new").touch()
    successor = (hosts.leader() + 1) % 3
    replace_the_leader_by(hosts, successor)
    listed = [line.split()[-1] for line in hosts.run("fs", "ls", "-f", "/").splitlines()]
    assert listed == (["/new"] if change == "emptied" else ["/f", "/new"])


def test_doctor_names_a_worker_that_advertises_a_wrong_address(start_local):
    cluster = start_local({"goosefs.worker.hostname": "127.0.0.2"})
    for user in None, "bob":
        done = cluster.run("doctor", user=user)
        assert done.returncode == 1
        assert f"worker 127.0.0.2:{cluster.ports['worker']}: this host cannot reach it" in done.stdout


def test_doctor_names_the_store_that_a_worker_cannot_list(cluster, proxy):
    proxy.respond(status=403, body=b"<Error><Code>AccessDenied</Code></Error>")
    done = cluster.run("fsadmin", "doctor", "paths")
    assert done.returncode == 1 and f"worker {cluster.worker_address}: /data (s3://" in done.stdout
    assert json.loads(cluster.run("doctor", "/", "--json").stdout)["paths"] == []


def test_masters_find_themselves_in_the_list(hosts):
    hosts.overrides = {f"master{n}": {"goosefs.master.hostname": None} for n in hosts.MASTERS}
    hosts.start()
    assert "Master Address: 127.0.0.1:" in hosts.run("fsadmin", "report")


def test_masters_with_different_keys_are_explained(hosts):
    keys = [hosts.directory / f"key{n}" for n in hosts.MASTERS]
    hosts.overrides = {f"master{n}": {"goosefs.security.secret.key.file": keys[n]} for n in hosts.MASTERS}
    for n in 0, 1:
        hosts.format(n)
        hosts.start_master(n)
    eventually(lambda: "the same goosefs.security.secret.key.file" in hosts.fails("fs", "ls", "/"))
    hosts.kill(1)
    shutil.copy(keys[0], keys[1])
    hosts.start_master(1)
    assert hosts.processes["master1"].wait(60) == 1
    assert "formatMaster --force" in hosts.processes["master1"].output()
    subprocess.run(hosts.command(["formatMaster", "--force"], "master1", hosts.master(1)), check=True)
    hosts.start_master(1)
    hosts.leader()
