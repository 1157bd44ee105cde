"""A held feature level rises only when a superuser finalizes the upgrade."""

import json
import os
import subprocess
from unittest import mock

import pytest

from conftest import Group, eventually
from upgrade.servers import supported_level

LEVEL = 15
HOLD = {"goosefs.feature.level.hold": LEVEL}
FINALIZE = ("fsadmin", "upgrade", "finalize")


def upgrade_status(cli):
    return json.loads(cli("fsadmin", "doctor", "upgrade", "--json"))["upgrade"]


def assert_final(cli):
    status = upgrade_status(cli)
    assert not status["held"]
    assert status["featureLevel"] == status["supportedFeatureLevel"]


def test_a_held_level_rises_only_when_a_superuser_finalizes(start_local):
    cluster = start_local(HOLD)
    assert "upgrade finalize" in cluster.run("group", "add", "crew", "kim").stderr
    assert cluster.run(*FINALIZE, user="kim").returncode == 1
    assert f"held at {LEVEL} of" in cluster.cli("fsadmin", "doctor", "upgrade")
    cluster.cli(*FINALIZE)
    cluster.restart()
    assert_final(cluster.cli)
    cluster.cli("group", "add", "crew", "kim")


def test_a_restore_keeps_the_hold_and_removing_the_setting_ends_it(start_local, tmp_path):
    cluster = start_local(HOLD)
    cluster.cli("fsadmin", "backup", "--local", tmp_path / "backup")
    [backup] = (tmp_path / "backup").iterdir()
    cluster.stop()
    settings = HOLD | {
        "goosefs.work.dir": cluster.directory,
        "goosefs.master.journal.folder": cluster.directory / "journal",
        "goosefs.master.metastore.dir": cluster.directory / "metastore",
    }
    options = [f"-D{key}={value}" for key, value in settings.items()]
    cluster.cli("formatMaster", "--force", "--from-backup", backup, *options)
    cluster.start()
    assert upgrade_status(cluster.cli)["featureLevel"] == LEVEL
    cluster.overrides.clear()
    cluster.restart()
    assert_final(cluster.cli)


def test_a_single_master_returns_to_the_previous_release_with_the_same_settings(start_local, recent_binary):
    hold = {"goosefs.feature.level.hold": supported_level(recent_binary)}
    cluster = start_local(hold, binary=recent_binary)
    for number, binary in enumerate([os.environ.get("GOOSEFS_BIN", "goosefs"), recent_binary] * 2):
        cluster.cli("fs", "cp", f"file://{__file__}", f"/{number}", "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
        cluster.cli("fsadmin", "journal", "checkpoint")
        cluster.cli("fs", "mv", f"/{number}", f"/moved-{number}")
        cluster.binary = binary
        cluster.restart()
        assert __doc__ in cluster.cli("fs", "cat", f"/moved-{number}")


class GroupWithOneHold(Group):
    HOLDER = 2

    def master(self, n):
        return super().master(n) | (HOLD if n == self.HOLDER else {})


@pytest.mark.full
def test_one_master_holds_the_group_and_must_run_for_it_to_finalize(tmp_path, request):
    group = GroupWithOneHold(tmp_path / "group")
    request.addfinalizer(group.stop)
    group.start()
    eventually(lambda: upgrade_status(group.run)["featureLevel"] == LEVEL, what="the held level")

    def unavailable():
        return json.loads(group.run("fsadmin", "doctor", "servers", "--json"))["servers"]["unavailableMasters"]

    address = group.addresses("journal").split(",")[group.HOLDER]
    group.stop_master(group.HOLDER)
    eventually(lambda: unavailable() == [address], what="the leader to miss the master")
    assert f"{address} is unavailable" in try_to_finalize(group).stderr
    group.start_master(group.HOLDER)
    group.caught_up(group.HOLDER)
    assert upgrade_status(group.run)["featureLevel"] == LEVEL
    eventually(lambda: try_to_finalize(group).returncode == 0, what="the upgrade to be finalized")
    group.kill(group.leader())
    group.leader()
    assert_final(group.run)


def test_a_master_of_release_0_3_prevents_finalizing(tmp_path, request, third_binary):
    group = Group(tmp_path / "group")
    request.addfinalizer(group.stop)
    with mock.patch.object(group, "binary", third_binary):
        for n in group.MASTERS:
            group.format(n)
    group.start_master(0)
    group.start_master(1)
    group.leader()
    with mock.patch.object(group, "binary", third_binary):
        group.start_master(2)
    group.caught_up(2)

    def is_refused_for_its_release():
        if group.leader() == 2:
            group.elect(0)
        done = try_to_finalize(group)
        assert done.returncode != 0
        return f"{group.ports[2]['journal']} does not support feature level" in done.stderr

    eventually(is_refused_for_its_release, what="the refusal")


def try_to_finalize(group):
    return subprocess.run(group.command(FINALIZE, "fsadmin"), capture_output=True, text=True, timeout=120)
