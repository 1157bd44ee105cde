"""Fixtures: `masters` is a running cluster in ZooKeeper mode, with its journal in a directory."""

import pytest

from conftest import free_ports
from stores.conftest import *  # noqa: F403
from zookeeper.servers import SharedGroup, ZooKeeper


@pytest.fixture(scope="package")
def zookeeper(tmp_path_factory):
    with ZooKeeper(tmp_path_factory.mktemp("zookeeper")) as server:
        yield server


@pytest.fixture
def new_group(request, tmp_path):
    """Creates groups without starting them. Only tests marked `full` get a ZooKeeper server."""
    is_full = request.node.get_closest_marker("full")
    port = request.getfixturevalue("zookeeper").port if is_full else free_ports(1)[0]
    groups = []

    def create(folder=None, settings=()):
        directory = tmp_path / f"group{len(groups)}"
        groups.append(SharedGroup(directory, port, folder or directory / "shared", settings))
        return groups[-1]

    yield create
    for group in groups:
        group.stop()
        # pytest shows this only for a failed test.
        for log in sorted(group.directory.glob("*.log")):
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}")


@pytest.fixture
def masters(new_group):
    return new_group().start()
