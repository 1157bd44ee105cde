"""The state of feature level 24 survives an upgrade and a rollback, and stays in force."""

import os

import pytest

from conftest import eventually
from stores.s3 import Bucket
from upgrade import archive, write, zones_part
from upgrade.archive import PARTS
from upgrade.conftest import cases
from upgrade.servers import supported_level
from upgrade.test_features import assert_same
from upgrade.zones_part import ACL_PATHS, EMPTIED, LOADED, LOADING_WORKER

# No review of the remembered rights is due, however old the archive is.
SETTINGS = {"goosefs.master.remembered.rights.lifetime": archive.CENTURY}
# In place of a release: the current binary writes the archive, and the previous release opens it.
ROLLBACK = "rollback"
ARCHIVES = cases(archive.releases("zones"), archive.ZONES_KINDS)
ARCHIVES += [pytest.param((ROLLBACK, kind), marks=pytest.mark.full) for kind in archive.ZONES_KINDS]


@pytest.fixture(scope="module", params=ARCHIVES, ids="-".join)
def opened(request, tmp_path_factory, moto_server):
    release, kind = request.param
    binary = os.environ.get("GOOSEFS_BIN", "goosefs")
    path = archive.path(release, kind, "zones")
    if release == ROLLBACK:
        old_binary = request.getfixturevalue("old_binary")
        path = tmp_path_factory.mktemp("written") / path.name
        hold = {"goosefs.feature.level.hold": supported_level(old_binary)}
        write.write_zones(binary, kind, hold, Bucket(moto_server), path)
        binary = old_binary
    directory = tmp_path_factory.mktemp("zones")
    expected = archive.unpack(path, directory)
    bucket = Bucket(moto_server, expected[PARTS[0]]["bucket"])
    for part in PARTS:
        zones_part.fill_store(bucket, part)
    with zones_part.group(binary, directory, SETTINGS | archive.metastore(kind), moto_server.port) as servers:
        zones_part.start(servers)
        yield servers, expected


def test_the_audit_finds_no_fault(servers):
    servers.run("fsadmin", "doctor", "metadata")


def test_a_refilled_prefix_and_a_name_with_a_colon_keep_their_rights(servers, part, expected):
    assert "issuer" in expected["rights"]["colon"]
    for path in ACL_PATHS:
        assert servers.run("fs", "getfacl", f"/{part}/{path}") == expected["rights"][path]


def test_an_emptied_prefix_returns_with_its_rights(servers, part, expected):
    path = f"/{part}/{EMPTIED}"
    assert path not in servers.run("fs", "ls", f"/{part}")
    servers.s3(expected["key"]).put_object(Bucket=part, Key=f"{EMPTIED}/new")
    assert servers.run("fs", "getfacl", path) == expected["rights"][EMPTIED]


def test_a_running_load_resumes_in_its_zone(servers, part, expected):
    before = expected["job"]
    assert (before["status"], before["done"]["files"]) == ("RUNNING", 1)
    job = servers.document("job", "wait", before["jobId"])
    assert_same(job, before, ["status", "updatedMs", "done", "processedBytes"])
    assert (job["status"], job["done"]["files"]) == ("COMPLETED", len(LOADED))

    def holders(name):
        locations = servers.run("fs", "location", f"/{part}/{name}")
        return [worker for worker, (port, _) in servers.workers.items() if f":{port}" in locations]

    for name in LOADED:
        assert eventually(lambda name=name: holders(name), what=f"a copy of {name}") == [LOADING_WORKER]


def test_logins_stay_suspended_until_the_restore_is_confirmed(servers):
    user = servers.certificate_user(archive.USER)
    assert "restored confirm" in user.fails("fs", "ls", "/")
    servers.run("fsadmin", "restored", "confirm")
    user.cli("fs", "ls", "/")
