"""Fixtures: `servers` runs the current binary on an archive, and `part` names one of its two namespaces.

The tests of one archive share its servers, so each changes only its own files.
"""

import contextlib
import itertools
import os
import shutil

import pytest

from stores.conftest import *  # noqa: F403
from upgrade import archive
from upgrade.servers import find_program, local, restore, shared, start_gateway
from zookeeper.conftest import zookeeper  # noqa: F401

SETTINGS = {
    # The upload must be open, and the history unchanged, however old the archive is.
    "goosefs.master.staging.lifetime": archive.CENTURY,
    "goosefs.master.savings.save.interval": "1d",
    "goosefs.master.ttl.checker.interval": "200ms",
    "goosefs.master.ufs.active.sync.interval": "200ms",
}
# The ways to start, and the kind of archive that each uses.
STARTS = {"rocks": "ROCKS", "heap": "HEAP", "backup": "BACKUP", "shared": "SHARED", "shared-empty-disk": "SHARED"}


def cases(releases, starts):
    """Returns every pair of a release and a way to start. After 0.3.0, all but the latest's first way are heavy."""
    light = (max(releases, default=None), next(iter(starts)))
    return [
        pytest.param(case, marks=() if case == light or case[0] in ("0.2.0", "0.3.0") else pytest.mark.full)
        for case in itertools.product(releases, starts)
    ]


@pytest.fixture(scope="module", params=cases(archive.releases(), STARTS), ids="-".join)
def opened(request, tmp_path_factory):
    release, start = request.param
    binary, kind = find_program(os.environ.get("GOOSEFS_BIN", "goosefs")), STARTS[start]
    directory = tmp_path_factory.mktemp("upgrade")
    expected = archive.unpack(archive.path(release, kind), directory)
    if kind == "BACKUP":
        restore(binary, directory, directory / archive.BACKUP)
    if start == "shared-empty-disk":
        shutil.rmtree(directory / "master0")
    if kind == "SHARED":
        cluster = shared(binary, directory, SETTINGS, request.getfixturevalue("zookeeper").port)
    else:
        cluster = local(binary, directory, SETTINGS | archive.metastore(kind))
    with cluster as servers, contextlib.ExitStack() as stack:
        if kind == "BACKUP":
            servers.cli("fsadmin", "restored", "confirm")
        start_gateway(servers, stack)
        yield servers, expected


@pytest.fixture
def servers(opened):
    servers, _ = opened
    yield servers
    # pytest shows this only for a failed test.
    for log in sorted(servers.directory.glob("*.log")):
        print(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}")


@pytest.fixture(params=archive.PARTS)
def part(request):
    return request.param


@pytest.fixture
def expected(opened, part):
    """The values that the earlier release reported for `part`."""
    return opened[1][part]


@pytest.fixture
def store(servers, part):
    return servers.directory / archive.STORES / part


@pytest.fixture
def s3(servers, expected):
    """A boto3 client that signs with the access key from the archive."""
    return servers.endpoint(expected["key"]).client()
