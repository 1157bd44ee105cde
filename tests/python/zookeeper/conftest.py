"""Fixtures: `masters` is a running cluster in ZooKeeper mode, with its journal in a directory."""

import pytest

from stores.conftest import *  # noqa: F403
from zookeeper.servers import SharedGroup, ZooKeeper


@pytest.fixture(scope="package")
def zookeeper(tmp_path_factory):
    with ZooKeeper(tmp_path_factory.mktemp("zookeeper")) as server:
        yield server


@pytest.fixture
def zookeeper_port(zookeeper):
    """The port that new groups connect to. A module that needs no server overrides this fixture."""
    return zookeeper.port


@pytest.fixture
def new_group(zookeeper_port, tmp_path):
    """Creates groups without starting them."""
    groups = []

    def create(folder=None, settings=()):
        directory = tmp_path / f"group{len(groups)}"
        groups.append(SharedGroup(directory, zookeeper_port, folder or directory / "shared", settings))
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
