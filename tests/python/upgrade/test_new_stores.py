"""A kind of store can be mounted only once every master could open it after a failover."""

import contextlib
import subprocess

from blob.data_lake import URI, DataLake
from clouds.vendors import Gcs, Oss
from conftest import START_SECONDS, Group, eventually
from stores.azure import azure_flags

OLD_MASTER = 2


def test_azure_gcs_and_oss_wait_for_the_last_master_to_be_upgraded(tmp_path, third_binary):
    def run(words):
        return subprocess.run(group.command(words, "client"), capture_output=True, text=True, timeout=120)

    def is_refused(words):
        # Release 0.3.0 does not know these schemes, so it must not lead.
        if group.leader() == OLD_MASTER:
            group.elect(0)
        done = run(words)
        assert done.returncode
        return "Azure, GCS and OSS stores require feature level 19" in done.stderr

    with DataLake() as lake, Gcs() as gcs, Oss() as oss, contextlib.ExitStack() as stack:
        group = Group(tmp_path)
        stack.callback(group.stop)
        current = group.binary
        for n in group.MASTERS:
            group.binary = third_binary if n == OLD_MASTER else current
            group.format(n)
            group.start_master(n)
        group.binary = current
        for n in group.MASTERS:
            group.caught_up(n)
        commands = [gcs.create_arguments("gcs"), oss.create_arguments("oss")]
        commands.append(["ns", "create", "lake", URI, *azure_flags(lake.endpoint)])
        eventually(lambda: all(map(is_refused, commands)), START_SECONDS, "the refusals")
        assert lake.requests() + gcs.requests() + oss.requests() == []

        group.stop_master(OLD_MASTER)
        group.start_master(OLD_MASTER)
        # One leader raises the level at most once a minute.
        group.caught_up(OLD_MASTER)
        if group.leader() != OLD_MASTER:
            group.elect(OLD_MASTER)
        eventually(lambda: run(commands[0]).returncode == 0, START_SECONDS, "the feature level")
        for words in commands[1:]:
            group.run(*words)
