"""The Hadoop client in a plain JVM. The tests in `spark` add the real connectors and engines."""

import signal
import subprocess

import pytest

from conftest import eventually
from hadoop import junit

QUICK_CONTRACTS = ["Create", "Append", "Open", "Rename", "Delete", "Unbuffer"]
OTHER_CONTRACTS = ["Seek", "Mkdir", "GetFileStatus", "SetTimes", "VectoredRead", "ContentSummary"]
RECENT_CONTRACTS = {"Unbuffer", "VectoredRead", "ContentSummary"}
OWN_TESTS = ["FileSystemTest", "OpenFilesTest", "NamespacesTest", "SafetyTest", "PathSetTest", "OfsTest", "AclTest"]


def suites(contracts):
    return [f"{'Recent' if name in RECENT_CONTRACTS else ''}Contracts${name}Suite" for name in contracts]


def run(cluster, classes, directory="/test", **runtime):
    def create_namespace(name):
        store = cluster.directory.with_name(name)
        store.mkdir()
        cluster.cli("ns", "create", name, store)

    actions = {
        "create_namespace": create_namespace,
        "pause": lambda: cluster.process.send_signal(signal.SIGSTOP),
        "resume": lambda: cluster.process.send_signal(signal.SIGCONT),
        "kill": cluster.kill,
        "start": cluster.start,
        "await_location": lambda path: eventually(lambda: "127.0.0.1" in cluster.cli("fs", "location", path)),
    }
    properties = {"uri": f"gfs://{cluster.address}/", "directory": directory, "store": cluster.store}
    junit.run(classes, properties, actions, **runtime)


def test_quick_contract_suites(start_local):
    run(start_local(), suites(QUICK_CONTRACTS), libraries=["contracts"])


@pytest.mark.full
def test_other_contract_suites(start_local):
    run(start_local(), suites([*OTHER_CONTRACTS, "RootDirectory"]), libraries=["contracts"])


@pytest.mark.full
def test_contract_suites_on_a_bucket(cluster):
    run(cluster, suites(QUICK_CONTRACTS + OTHER_CONTRACTS), "/data/test", libraries=["contracts"])


def test_gfs_ofs_and_jvm_safety(start_local):
    run(start_local(), [*OWN_TESTS, "DistCpChecksumsTest", "TaskStatusesTest"])


def test_appends_and_flushes(start_local):
    run(start_local(), ["AppendTest"])


def test_an_outdated_read_does_not_destroy_the_current_version(start_local):
    run(start_local(), ["GuardTest"])


def test_outside_writers_and_restarts(start_local):
    run(start_local(), ["OutsideChangesTest"])


@pytest.mark.full
@pytest.mark.parametrize(("java", "hadoop"), [(8, "hadoop-oldest"), (21, "hadoop-3.4")])
def test_older_runtimes(java, hadoop, start_local):
    run(start_local(), [*OWN_TESTS, "AppendTest"], java=java, hadoop=hadoop)


@pytest.mark.full
def test_contract_suites_of_hadoop_2(start_local):
    contracts = [name for name in [*QUICK_CONTRACTS, *OTHER_CONTRACTS, "RootDirectory"] if name not in RECENT_CONTRACTS]
    run(start_local(), suites(contracts), java=8, hadoop="hadoop-2.10")


@pytest.mark.full
def test_reflection_before_first_use():
    junit.run(["ReflectionTest"], {}, java=17, hadoop="hadoop-3.3.1", libraries=["s3a-sdk1"])


@pytest.mark.full
def test_master_failover(group):
    actions = {"kill_leader": lambda: group.kill(group.leader())}
    junit.run(["FailoverTest"], {"uri": f"gfs://{group.addresses('rpc')}/"}, actions)


def test_the_shell_lists_several_pages_with_masters_from_the_site_file(start_local):
    cluster = start_local()
    names = [f"{index:04}" for index in range(1100)]
    (cluster.store / "many").mkdir()
    for name in names:
        (cluster.store / "many" / name).touch()
    site_file = cluster.directory / "goosefs-site.properties"
    site_file.write_text(f"goosefs.master.rpc.addresses = {cluster.address} \r\n", encoding="utf-16")
    shell = [*junit.command(), "org.apache.hadoop.fs.FsShell", "-ls", "-C", "gfs:///many"]
    listed = subprocess.check_output(shell, env=cluster.environment, text=True)
    assert listed.split() == [f"gfs:///many/{name}" for name in names]
