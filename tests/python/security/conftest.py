"""Fixtures: `secured` is shared by a module's tests; `start_secured` and `start_group` start a test's own clusters."""

import contextlib

import pytest

from security.clusters import SecuredCluster, SecuredGroup
from stores.conftest import *  # noqa: F403


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("secured"))) as cluster:
        yield cluster.start()


@pytest.fixture
def start_secured(tmp_path):
    """Takes the arguments of `SecuredCluster`."""
    clusters = []

    def start(settings=None, **options):
        clusters.append(SecuredCluster(tmp_path / f"secured{len(clusters)}", settings, **options))
        return clusters[-1].start()

    yield start
    for cluster in clusters:
        cluster.close()
        print(cluster.output()[-4000:])


@pytest.fixture
def start_group(tmp_path):
    """Takes the arguments of `SecuredGroup`."""
    groups = []

    def start(settings=None, **options):
        groups.append(SecuredGroup(tmp_path / f"group{len(groups)}", settings, **options))
        return groups[-1].start()

    yield start
    for group in groups:
        group.stop()
        for name in group.processes:
            print(f"--- {name}\n{group.log(name)[-3000:]}")
