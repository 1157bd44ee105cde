"""The state of feature levels 16 to 23 survives an upgrade and a rollback, and stays in force."""

import os
import types

import pytest

from conftest import eventually
from stores import quirks
from stores.s3 import Bucket
from upgrade import archive, teams_part, write
from upgrade.archive import PARTS
from upgrade.conftest import cases
from upgrade.servers import find_program, restore, supported_level
from upgrade.teams_part import ACL_PATHS, FORGOTTEN_PATHS, MUST_CACHE
from upgrade.test_features import assert_same
from warehouse.support import cached_partitions, is_pinned, rules

# No review of the remembered rights is due, however old the archive is.
SETTINGS = {"goosefs.master.remembered.rights.lifetime": archive.CENTURY}
# In place of a release: the current binary writes the archive, and the previous release opens it.
ROLLBACK = "rollback"
ARCHIVES = cases(archive.releases("teams"), archive.TEAMS_KINDS)
ARCHIVES += [pytest.param((ROLLBACK, kind), marks=pytest.mark.full) for kind in archive.TEAMS_KINDS]


@pytest.fixture(scope="module", params=ARCHIVES, ids="-".join)
def teams(request, tmp_path_factory, moto_server):
    release, kind = request.param
    binary = find_program(os.environ.get("GOOSEFS_BIN", "goosefs"))
    path = archive.path(release, kind, "teams")
    if release == ROLLBACK:
        old_binary = request.getfixturevalue("old_binary")
        path = tmp_path_factory.mktemp("written") / path.name
        hold = {"goosefs.feature.level.hold": supported_level(old_binary)}
        write.write_teams(binary, kind, hold, Bucket(moto_server), path)
        binary = old_binary
    directory = tmp_path_factory.mktemp("teams")
    expected = archive.unpack(path, directory)
    bucket = Bucket(moto_server, expected[PARTS[0]]["bucket"])
    logs = {part: teams_part.fill_store(bucket, part) for part in PARTS}
    if kind == "BACKUP":
        restore(binary, directory, directory / archive.BACKUP)
    with teams_part.site(binary, directory, SETTINGS | archive.metastore(kind), bucket) as site:
        if kind == "BACKUP":
            site.servers.cli("fsadmin", "restored", "confirm")
        yield types.SimpleNamespace(site=site, expected=expected, logs=logs)


@pytest.fixture
def opened(teams):
    return teams.site.servers, teams.expected


def assert_rights(servers, part, expected, paths):
    for path in paths:
        assert servers.cli("fs", "getfacl", f"/{part}/{path}") == expected["rights"][path]


def assert_readers(servers, part, name, *, allowed, denied):
    for user in allowed:
        assert servers.cli("fs", "cat", f"/{part}/{name}", user=f"{part}-{user}") == name
    for user in denied:
        assert servers.cli("fs", "cat", f"/{part}/{name}", user=f"{part}-{user}", status=1) == ""


def test_the_audit_finds_no_fault(servers):
    servers.cli("fsadmin", "doctor", "metadata")


def test_acls_are_enforced_and_inherited(servers, part, expected):
    assert_rights(servers, part, expected, ACL_PATHS)
    assert_readers(servers, part, "acl/file", allowed=["guest"], denied=["member"])
    assert_readers(servers, part, "acl/masked", allowed=[], denied=["guest"])
    servers.cli("fs", "mkdir", f"/{part}/acl/new")
    assert f"default:user:{part}-guest:rwx" in servers.cli("fs", "getfacl", f"/{part}/acl/new")


def test_forgotten_entries_return_with_their_rights(servers, part, expected):
    def remembered():
        return servers.document("fsadmin", "doctor", "rights")["rights"]["remembered"]

    before = remembered()
    assert_readers(servers, part, "team/old/secret", allowed=["owner"], denied=["member"])
    assert_rights(servers, part, expected, FORGOTTEN_PATHS)
    assert before - remembered() == len(FORGOTTEN_PATHS)


def test_a_group_admits_only_its_enabled_members(servers, part):
    assert_readers(servers, part, "team/shared", allowed=["member"], denied=["former", "disabled"])
    servers.cli("user", "enable", f"{part}-disabled")
    # A read would have to wait for the worker's next heartbeat.
    assert "team/shared" in servers.cli("fs", "stat", f"/{part}/team/shared", user=f"{part}-disabled")


def test_limits_count_earlier_files_and_pins(servers, part):
    def column(key):
        return {(row["scope"], row["name"], row["kind"]): row[key] for row in servers.document("limit", "ls")}

    member = f"{part}-member"
    unevictable = ("user", member, "unevictable")
    limits = {
        unevictable: 20,
        ("user", member, "jobs"): 3,
        ("namespace", part, "bandwidth"): 1 << 30,
        ("namespace", part, "requests"): 9000,
        ("namespace", part, "store-requests"): 8000,
        ("cluster", "", "store-bandwidth"): 2 << 30,
        ("default-user", "", "jobs"): 5,
    }
    assert_same(column("limit"), limits)
    assert servers.cli("fs", "cat", f"/{part}/team/cached") == "source"
    eventually(lambda: column("used")[unevictable] == 17, what="the file and the pin to count")

    copy = ("fs", "cp", f"/{part}/source", f"/{part}/team/more", MUST_CACHE)
    servers.cli(*copy, user=member, status=1)
    servers.cli("limit", "set", "--user", member, "--unevictable", "1GB")
    servers.cli(*copy, user=member)


def test_a_refused_condition_is_not_sent_again(teams, servers, part, expected):
    assert teams_part.capabilities(servers, part)["quirks"] == expected["capabilities"]["quirks"] != []
    servers.cli("fs", "cp", f"/{part}/source", f"/{part}/later", MUST_CACHE)
    servers.cli("fs", "persist", f"/{part}/later")
    assert teams.site.bucket.get(f"{part}/later") == b"source"
    assert not any(map(quirks.is_conditional, teams.site.proxy.requests("PutObject")))


def test_an_attached_database_logs_in_with_its_secret(servers, part):
    tables = servers.document("table", "ls", part)
    assert {table["name"]: table["path"] for table in tables} == {name: f"/{name}/table" for name in PARTS}


def test_a_rule_keeps_its_selection_and_moves_its_pins(teams, servers, part):
    table = f"/{part}/table"
    assert table in [rule["table"] for rule in rules(servers.cli)]
    assert is_pinned(servers.cli, f"{table}/2/a")
    teams.logs[part].commit("3/a", "9/a")
    eventually(lambda: cached_partitions(servers.cli, table) == ["day=2", "day=3"], what="the new partition")
    assert [day for day in [1, 2, 3, 9] if is_pinned(servers.cli, f"{table}/{day}/a")] == [3]
