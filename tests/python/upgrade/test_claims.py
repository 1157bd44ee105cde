"""The state of feature level 25 survives an upgrade and a rollback, and stays in force."""

import os
import types

import pytest

from conftest import eventually
from fuse.mount import why_unavailable
from stores.s3 import Bucket
from upgrade import archive, claims_part, write
from upgrade.archive import PARTS, STORES, USER
from upgrade.claims_part import (
    ABANDONED,
    CLAIMED,
    EDITED,
    EDITED_CONTENT,
    EMPTIED,
    LEFT,
    LEFT_MODES,
    LOCAL_FILE,
    RESTORED,
    local_name,
    twin_name,
)
from upgrade.conftest import cases
from upgrade.servers import find_program, supported_level
from upgrade.store_mount import OTHER_ENDPOINT

# No review of the remembered rights is due, however old the archive is.
SETTINGS = {"goosefs.master.remembered.rights.lifetime": archive.CENTURY}
# In place of a release: the current binary writes the archive, and the previous release opens it.
ROLLBACK = "rollback"
ARCHIVES = cases(archive.releases("claims"), archive.CLAIMS_KINDS)
ARCHIVES += [pytest.param((ROLLBACK, kind), marks=pytest.mark.full) for kind in archive.CLAIMS_KINDS]


@pytest.fixture(scope="module", params=ARCHIVES, ids="-".join)
def claims(request, tmp_path_factory, moto_server):
    release, kind = request.param
    binary = find_program(os.environ.get("GOOSEFS_BIN", "goosefs"))
    zookeeper_port = request.getfixturevalue("zookeeper").port if kind == "SHARED" else None
    path = archive.path(release, kind, "claims")
    if release == ROLLBACK:
        if reason := why_unavailable():
            pytest.skip(reason)
        old_binary = request.getfixturevalue("old_binary")
        path = tmp_path_factory.mktemp("written") / path.name
        hold = {"goosefs.feature.level.hold": supported_level(old_binary)}
        write.write_claims(binary, zookeeper_port, hold, Bucket(moto_server), path)
        binary = old_binary
    directory = tmp_path_factory.mktemp("claims")
    expected = archive.unpack(path, directory)
    bucket = Bucket(moto_server, expected[PARTS[0]]["bucket"])
    for part in PARTS:
        claims_part.fill_store(bucket, part)
        # An unpacked directory has another identity. Without its entry, it is like one that the master does not share.
        (directory / STORES / local_name(part) / LOCAL_FILE).unlink()
    with claims_part.site(binary, directory, SETTINGS, bucket, zookeeper_port) as site:
        yield types.SimpleNamespace(site=site, expected=expected)


@pytest.fixture
def opened(claims):
    return claims.site.servers, claims.expected


def test_the_audit_finds_no_fault(servers):
    servers.cli("fsadmin", "doctor", "metadata")


def test_only_the_placeholder_of_an_ended_session_yields_to_an_object(claims, servers, part):
    for name in [ABANDONED, CLAIMED]:
        assert servers.document("fs", "stat", f"/{part}/{name}")["persistence"] == "NOT_PERSISTED"
        claims.site.bucket.put(f"{part}/{name}", b"stored")
    servers.cli("fs", "ls", "-f", f"/{part}")
    assert servers.cli("fs", "cat", f"/{part}/{ABANDONED}") == "stored"
    assert servers.cli("fs", "cat", f"/{part}/{CLAIMED}") == ""


def test_a_truncated_file_is_read_from_the_cache(claims, servers, part):
    claims.site.proxy.clear()
    assert servers.cli("fs", "cat", f"/{part}/{EDITED}").encode() == EDITED_CONTENT
    assert claims.site.proxy.requests("GetObject", f"{part}/{EDITED}") == []


def test_an_emptied_directory_stays_private_when_it_is_created_again(servers, part, expected):
    servers.cli("fs", "mkdir", f"/{part}/{EMPTIED}", user="guest", status=1)
    servers.cli("fs", "mkdir", f"/{part}/{EMPTIED}", user=USER)
    for name in [EMPTIED, RESTORED]:
        assert servers.cli("fs", "getfacl", f"/{part}/{name}") == expected["rights"][name]


def test_the_files_that_a_failed_rename_has_left_keep_their_modes(servers, part):
    files = servers.documents("fs", "ls", "-f", f"/{part}/{LEFT}")
    assert {os.path.basename(file["path"]): file["mode"] for file in files} == LEFT_MODES


def test_one_bucket_name_stays_attached_at_two_endpoints(claims, servers, part):
    claims.site.proxy.clear()
    assert servers.cli("fs", "cat", f"/{twin_name(part)}/{EDITED}").encode() == EDITED_CONTENT
    fetches = claims.site.proxy.requests("GetObject", f"{part}/{EDITED}")
    assert {f"http://{request.headers['host']}" for request in fetches} == {OTHER_ENDPOINT}


def test_only_a_master_with_peers_refuses_another_directory_than_the_recorded_one(claims, servers, part):
    top = f"/{local_name(part)}"
    if claims.site.has_peers:
        assert [entry["path"] for entry in servers.documents("fs", "ls", top)] == [f"{top}/{LOCAL_FILE}"]
        refusal = f"another directory than the last leader, with none of the entries of {top}"
        eventually(lambda: refusal in claims.site.shared_master_log(), what="the refusal")
    else:
        assert servers.documents("fs", "ls", "-f", top) == []
