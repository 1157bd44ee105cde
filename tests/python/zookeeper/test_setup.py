"""Formatting, and the starts that ZooKeeper mode refuses. These tests need no ZooKeeper server."""

import pytest

from conftest import free_ports
from zookeeper.servers import FOLDER, s3_options


@pytest.fixture
def zookeeper_port():
    """A port on which nothing listens."""
    return free_ports(1)[0]


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def refusal(done):
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def test_format_never_changes_an_existing_journal(new_group):
    group = new_group()
    assert "holds no shared journal" in refusal(without_journal(group))
    group.format(0)
    before = contents(group.directory / "shared")
    assert before
    assert "already formatted" in group.on_master(1, "formatMaster", "-s").stdout
    assert "already holds a shared journal" in refusal(group.on_master(1, "formatMaster"))
    assert "unchanged" in group.on_master(1, "formatMaster", "--force").stdout
    assert contents(group.directory / "shared") == before


def without_journal(group):
    other = group.directory / "other"
    assert group.on_master(0, "formatMaster", settings={FOLDER: other}).returncode == 0
    (group.directory / "shared").mkdir()
    return group.on_master(0, "master")


def test_format_refuses_a_folder_with_other_files(new_group):
    group = new_group()
    (group.directory / "shared").mkdir()
    (group.directory / "shared/thesis.tex").touch()
    assert '"thesis.tex"; choose an empty folder' in refusal(group.on_master(0, "formatMaster"))


def test_a_master_refuses_another_key_and_foreign_metadata(new_group):
    group, other = new_group(), new_group()
    group.format(0)
    other.format(0)
    assert "another cluster key" in refusal(group.on_master(0, "master", settings={FOLDER: other.folder}))

    group.uses_raft = True
    group.format(1)
    before = contents(group.directory / "master1")
    group.uses_raft = False
    assert "does not belong to this shared journal" in refusal(group.on_master(1, "master"))
    assert contents(group.directory / "master1") == before


def test_contradictory_settings_stop_the_start(new_group):
    group = new_group()
    for key, value in {
        "goosefs.master.journal.type": "EMBEDDED",
        "goosefs.master.embedded.journal.addresses": group.addresses("journal"),
        "goosefs.zookeeper.address": "",
    }.items():
        error = refusal(group.on_master(0, "master", settings={key: value}))
        assert key in error and "goosefs.zookeeper.enabled" in error


def test_a_client_names_an_unreachable_zookeeper(new_group):
    group = new_group()
    error = refusal(group.on_master(0, "fs", "leader"))
    assert "check it and goosefs.zookeeper.address" in error and "goosefs.master.rpc.addresses" not in error


@pytest.mark.minio
def test_a_store_without_conditional_writes_is_refused(new_group, bucket, proxy):
    group = new_group(f"s3://{bucket.name}/journal", s3_options(proxy.endpoint))

    def without_conditions():
        is_conditional = lambda request: "if-none-match" in request.headers  # noqa: E731
        return proxy.refuse("PutObject", where=is_conditional, status=501, code="NotImplemented")

    with without_conditions():
        assert "cannot fence a former leader" in refusal(group.on_master(0, "formatMaster"))
    group.format(0)
    with without_conditions():
        assert "cannot fence a former leader" in refusal(group.on_master(0, "master"))
