"""The current binary finds the state of feature levels 13 to 15 that an earlier release stored, and can use it."""

import contextlib
import json
import os
import time
from posixpath import basename

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from conftest import eventually
from fuse.mount import Mount, why_unavailable
from fuse.process import Process
from s3.gateway import read
from security.credentials import CLIENT_CERTIFICATE
from stores.proxy import Proxy
from upgrade import archive
from upgrade.archive import FIRST_PART, PARTS, STORES
from upgrade.conftest import SETTINGS, cases
from upgrade.secured_group import ACTIVE_WORKER, DRAINED_WORKERS, MovableGroup
from upgrade.secured_part import PACKED_FILES, POLICIES, USER
from upgrade.test_features import assert_same

ARCHIVES = cases(archive.releases("secured"), archive.SECURED_KINDS)
WHOAMI = ("token", "whoami", "--json")


class RestoredStore(Proxy):
    """Repeats an archive's open uploads in moto, and serves them under their former ids."""

    def __init__(self, server, uploads):
        super().__init__(server.port)
        self.ids = {}
        for upload in uploads:
            at = upload["inStore"]
            server.client.create_bucket(Bucket=at["Bucket"])
            new_id = server.client.create_multipart_upload(**at)["UploadId"]
            server.client.upload_part(**at, UploadId=new_id, PartNumber=1, Body=FIRST_PART)
            self.ids[upload["idInStore"]] = new_id

    def exchange(self, method, target, headers, body):
        for former_id, new_id in self.ids.items():
            target = target.replace(former_id, new_id)
        return super().exchange(method, target, headers, body)


@pytest.fixture(scope="module", params=ARCHIVES, ids="-".join)
def secured(request, tmp_path_factory, moto_server):
    """The servers of an archive. `recorded` has the values that the earlier release reported for each part."""
    release, kind = request.param
    directory = tmp_path_factory.mktemp("secured")
    recorded = archive.unpack(archive.path(release, kind, "secured"), directory)
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(RestoredStore(moto_server, [it["upload"] for it in recorded.values()]))
        group = MovableGroup(directory, store.server_port, SETTINGS | {"goosefs.master.metastore": kind}, masters=1)
        group.recorded = recorded
        stack.callback(group.stop)
        group.start_masters()
        group.start_workers(*group.workers)
        group.start_gateway()
        yield group


def issue_with_serial(authority, name, serial):
    """Returns the file of a new certificate that has the given serial number."""
    file = authority.issue(name)
    model = x509.load_pem_x509_certificate(file.read_bytes())
    validity = (model.not_valid_before_utc, model.not_valid_after_utc)
    builder = x509.CertificateBuilder(
        model.issuer, model.subject, model.public_key(), int(serial, 16), *validity, list(model.extensions)
    )
    key = serialization.load_pem_private_key((authority / "ca.key").read_bytes(), None)
    signed = builder.sign(key, model.signature_hash_algorithm)
    pem = serialization.Encoding.PEM
    file.write_bytes(file.read_bytes().replace(model.public_bytes(pem), signed.public_bytes(pem)))
    return file


def test_the_secured_metadata_is_consistent(secured):
    secured.run("fsadmin", "doctor", "metadata")


def test_a_namespace_keeps_its_mode(secured, part):
    assert secured.document("fs", "stat", f"/{part}-upload")["mode"] == secured.recorded[part]["mode"]


def test_packed_blocks_are_read_from_the_cache(secured, part):
    top = f"/{part}-secured"

    def cached():
        return {basename(it["path"]) for it in secured.documents("fs", "ls", top) if it["cachedPercent"] == 100}

    kept = PACKED_FILES.keys() - {"freed"}
    eventually(lambda: cached() & PACKED_FILES.keys() == kept, what="the worker's report")
    assert f"{top}/pinned" in secured.run("fs", "pin")
    for name in kept:
        # The file keeps its fingerprint, so only the pack has the expected bytes.
        file = secured.directory / STORES / top[1:] / name
        before = file.stat()
        file.write_bytes(bytes(before.st_size))
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    for name, content in PACKED_FILES.items():
        assert secured.run("fs", "cat", f"{top}/{name}") == content


def test_freshness_policies_decide_whether_a_change_shows(secured, part):
    def names(policy):
        return [basename(it["path"]) for it in secured.documents("fs", "ls", f"/{part}-{policy}")]

    listed = {it["name"]: it["freshness"] for it in secured.documents("ns", "ls")}
    assert listed[f"{part}-secured"] == "default"
    # This check starts the hour.
    assert names("1h") == names("strict") == ["old"]
    for policy in POLICIES:
        assert listed[f"{part}-{policy}"] == policy
        store = secured.directory / STORES / f"{part}-{policy}"
        (store / "old").rename(store / "new")
    assert {policy: names(policy) for policy in POLICIES} == {"strict": ["new"], "never": ["old"], "1h": ["old"]}


def test_a_session_keeps_its_locks_and_its_replaced_generation(secured, part):
    recorded = secured.recorded[part]["sessions"]
    locks = secured.locks(f"/{part}-secured/locked")
    assert len(locks) == 3
    for lock, before in zip(locks, recorded["locks"], strict=True):
        assert_same(lock, before)
    assert secured.run("fs", "cat", recorded["retired"]) == "old"
    assert secured.run("fs", "cat", f"/{part}-secured/replaced") == "newer"


def test_the_locks_exclude_a_new_mount(secured):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Mount(secured, "/", site=secured.admin.site.path) as mount, Process(mount) as process:
        for part in PARTS:
            file = process.open(f"{part}-secured/locked", os.O_RDWR)
            assert not process.try_lock(file, "flock")
            conflicts = [process.conflict(file, "shared", start, 1) for start in (19, 20, 30)]
            assert conflicts == [("exclusive", 10, 10), None, ("exclusive", 30, 10)]


def test_a_relayed_upload_completes_in_the_store(secured, part, moto_server):
    upload = secured.recorded[part]["upload"]
    at = upload["at"]
    s3 = secured.s3(upload["key"])
    (first,) = s3.list_parts(**at)["Parts"]
    assert (first["PartNumber"], first["Size"], first["ETag"]) == (1, len(FIRST_PART), upload["etag"])

    second = s3.upload_part(**at, PartNumber=2, Body=b"end")
    parts = [{"PartNumber": 1, "ETag": first["ETag"]}, {"PartNumber": 2, "ETag": second["ETag"]}]
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
    stored = moto_server.client.get_object(**upload["inStore"])
    assert stored["ETag"].endswith('-2"')
    assert stored["Body"].read() == read(s3, at["Key"], at["Bucket"]) == FIRST_PART + b"end"


def test_tokens_log_in_unless_they_were_revoked(secured, part):
    tokens = secured.recorded[part]["tokens"]
    for name in ["valid", "revoked"]:
        done = secured.user_with({"goosefs.security.token": tokens[name]["token"]}).run(*WHOAMI)
        if tokens[name]["expiryTimeMs"] <= time.time() * 1000:
            # No token lasts over ten years. A master names these causes only after it has verified the secret.
            assert "expired at" in done.stderr or "was revoked at" in done.stderr
        elif name == "revoked":
            assert "was revoked at" in done.stderr
        else:
            assert json.loads(done.stdout)["user"] == USER


def test_a_token_is_revoked_with_its_parent(secured, part):
    tokens = secured.recorded[part]["tokens"]

    def revoked():
        listed = {it["id"]: it for it in secured.documents("token", "ls", "--all")}
        for token in tokens.values():
            assert_same(listed[token["id"]], token, ["token", "state"])
        return {name for name, token in tokens.items() if listed[token["id"]]["state"] == "revoked"}

    assert revoked() == {"revoked"}
    secured.run("token", "revoke", tokens["parent"]["id"])
    assert revoked() == {"revoked", "parent", "child"}


def test_a_revoked_certificate_is_refused(secured, part):
    recorded = secured.recorded[part]["certificate"]
    (listed,) = (it for it in secured.documents("cert", "ls") if it["name"] == part)
    assert_same(listed, recorded)
    holder = secured.user_with({CLIENT_CERTIFICATE: issue_with_serial(secured.authority, part, recorded["serial"])})
    assert f"certificate {recorded['serial']} was revoked at" in holder.fails(*WHOAMI)


def test_a_drain_lasts_until_the_worker_is_activated(secured, part):
    worker = DRAINED_WORKERS[part]
    eventually(lambda: secured.manage_worker("ls", worker)["state"] == "DRAINED", what="the drain to be confirmed")
    assert secured.manage_worker("ls", ACTIVE_WORKER)["state"] == "ACTIVE"
    assert secured.manage_worker("activate", worker)["state"] == "ACTIVE"
    # The other tests expect their data on one worker.
    secured.manage_worker("drain", worker)


def test_a_session_expires_after_its_own_timeout(secured, part):
    eventually(lambda: not secured.locks(f"/{part}-secured/short"), what="the expiry")
    assert secured.locks(f"/{part}-secured/locked")
