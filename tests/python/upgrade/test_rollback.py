"""The previous release opens all that the current masters and workers write at its feature level.

Either one master of three stays on the previous release, or all are upgraded and hold the level. The current leader and
workers write the contents of the `features` and `secured` archives, and fail some operations in the store. All servers
are then killed and rolled back, and the tests of the archives run against them.
"""

import contextlib
import json
import types

import pytest

from conftest import eventually
from fuse.mount import why_unavailable
from security.credentials import User
from stores.proxy import Proxy
from stores.s3 import Bucket
from upgrade import conftest, write
from upgrade.archive import PARTS
from upgrade.secured_group import ACTIVE_WORKER, MovableGroup
from upgrade.secured_part import SecuredPart
from upgrade.servers import Servers, start_gateway
from upgrade.test_features import *  # noqa: F403
from upgrade.test_secured import *  # noqa: F403

pytestmark = pytest.mark.full

LEADER = 0
# A busy machine must not move the leadership to the previous release.
WRITE_SETTINGS = write.SETTINGS | {"goosefs.master.embedded.journal.election.timeout": "5s"}


def elect_leader(group):
    group.caught_up(LEADER)
    if group.leader() != LEADER:
        group.elect(LEADER)


def start_gateways(group, stack):
    """Starts a gateway with TLS and one without."""
    group.start_gateway()
    servers = Servers(group.binary, group.directory, group.address, group.ports[LEADER]["web"])
    start_gateway(servers, stack)
    return servers


def fail_in_the_store(group, part, bucket, proxy):
    """Leaves the outcomes of refused operations, the leftovers of a rename, and a parked upload."""
    top = f"/{part}-upload"
    bucket.put_many({f"{part}/{name}/file": b"stored" for name in ["kept", "left"]})
    for operations, *command in [
        ("CopyObject", "mv", f"{top}/kept", f"{top}/refused"),
        ("CopyObject", "mv", f"{top}/kept/file", f"{top}/refused"),
        ("PutObject", "mkdir", f"{top}/refused"),
        ("PutObject", "cp", f"/{part}-secured/byte", f"{top}/refused"),
        (("DeleteObject", "DeleteObjects"), "rm", f"{top}/kept/file"),
        (("DeleteObject", "DeleteObjects"), "rm", "-R", f"{top}/kept"),
        (("DeleteObject", "DeleteObjects"), "mv", f"{top}/left", f"{top}/moved"),
    ]:
        with proxy.refuse(operations):
            assert "AccessDenied" in group.admin.fails("fs", *command)
    group.run("fs", "cp", f"{top}/kept/file", f"{top}/parked", "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
    bucket.put(f"{part}/parked", b"written by another program")
    group.admin.fails("fs", "persist", f"{top}/parked")


def run_offline(group, n, *words):
    name = f"master{n}"
    return User(group.binary, group.sites[name]).run(*group.command(words, name, group.master(n))[1:])


def upgrade_masters(group, old_binary, upgraded):
    """Returns the feature level of the previous release."""
    current = group.binary
    group.use(old_binary)
    for n in group.MASTERS:
        group.format(n)
    group.start_masters()
    level = group.document("fsadmin", "report", "servers")["supportedFeatureLevel"]
    eventually(lambda: feature_level(group) == level, what="the feature level")
    group.use(current)
    if len(upgraded) == len(group.MASTERS):
        group.overrides["goosefs.feature.level.hold"] = level
    for n in upgraded:
        group.stop_master(n)
        group.start_master(n)
        group.caught_up(n)
    group.start_workers(ACTIVE_WORKER)
    return level


def feature_level(group):
    return group.document("fsadmin", "report", "servers")["featureLevel"]


def write_and_kill(group, upgraded, level, bucket, proxy):
    """Returns the expected values of the `features` family, and leaves the others in `group.recorded`."""
    expected = {}
    group.recorded = {}
    with contextlib.ExitStack() as clients:
        elect_leader(group)
        servers = start_gateways(group, clients)
        for part in PARTS:
            group.run("fsadmin", "journal", "checkpoint")
            group.recorded[part] = SecuredPart(group, part, bucket, clients).write()
            expected[part] = write.Part(servers, part, clients).write()
            fail_in_the_store(group, part, bucket, proxy)
        for n in group.MASTERS:
            group.caught_up(n)
        assert group.leader() in upgraded
        assert feature_level(group) == level
        for process in group.processes.values():
            process.close()
    return expected


@pytest.fixture(scope="module", params=[(LEADER, 1), (LEADER, 1, 2)], ids=["mixed", "held"])
def rolled_back(request, tmp_path_factory, moto_server, recent_binary):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Proxy(moto_server.port) as proxy, contextlib.ExitStack() as stack:
        group = MovableGroup(tmp_path_factory.mktemp("rollback"), proxy.server_port, WRITE_SETTINGS, mode="accept")
        stack.callback(group.stop)
        level = upgrade_masters(group, recent_binary, request.param)
        expected = write_and_kill(group, request.param, level, Bucket(moto_server), proxy)

        group.use(recent_binary)
        journals = [run_offline(group, n, "readJournal") for n in group.MASTERS]
        checks = [run_offline(group, n, "fsck", "--offline") for n in group.MASTERS]
        group.overrides |= conftest.SETTINGS
        group.start_masters()
        # A leader saves its usage when it hands over. With workers, that would include the reads of a resumed job.
        elect_leader(group)
        group.start_workers(*group.workers)
        servers = start_gateways(group, stack)
        yield types.SimpleNamespace(group=group, servers=servers, expected=expected, journals=journals, checks=checks)


@pytest.fixture
def opened(rolled_back):
    return rolled_back.servers, rolled_back.expected


@pytest.fixture
def secured(rolled_back):
    return rolled_back.group


def test_the_previous_release_accepts_every_journal_and_metastore(rolled_back):
    for done in rolled_back.journals + rolled_back.checks:
        assert done.returncode == 0, done.stdout[-2000:] + done.stderr
    for journal in rolled_back.journals:
        operations = [json.loads(line)["op"] for line in journal.stdout.splitlines()]
        assert all(any(name in it for it in operations) for name in ["Freshness", "Session", "Worker", "Credential"])
    for n in rolled_back.group.MASTERS:
        rolled_back.group.caught_up(n)


def test_the_previous_release_continues_after_failed_operations(secured, part):
    top = f"/{part}-upload"
    for name in ["kept/file", "moved/file", "parked"]:
        assert secured.run("fs", "cat", f"{top}/{name}") == "stored"
    report = secured.admin.run("fsadmin", "doctor").stdout
    assert f"{top}/parked (parked)" in report and f"/{part}/left/" in report
    secured.run("fs", "mv", f"{top}/kept", f"{top}/refused")
    secured.run("fs", "mv", f"{top}/parked", f"{top}/resolved")
    secured.run("fs", "persist", f"{top}/resolved")
