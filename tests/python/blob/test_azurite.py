"""The ways in which Azure differs from S3. The package `servers` runs the common scenarios on Azurite."""

import concurrent.futures
import random

import botocore.exceptions
import pytest
from goosefs import WriteType

from conftest import eventually
from freshness.support import keys, known, start_sync
from s3.gateway import MIB, Upload, read
from stores.azure import ACCOUNT, ACCOUNT_KEY, KEY_FLAGS, azure_flags, container_sas_token, sas_token

pytestmark = pytest.mark.full

LARGE = random.Random(0).randbytes(9 * MIB)
EMOJI = "\N{GOAT}"
FULL_WIDTH = "\N{FULLWIDTH LEFT PARENTHESIS}"


def sas_flags(token):
    return ("--secret", f"fs.azure.sas.fixed.token={token}")


def component(name):
    return lambda request: request.query.get("comp") == name


def is_copy(request):
    return "x-ms-copy-source" in request.headers


def append(path, data):
    with open(path, "ab") as file:
        file.write(data)


@pytest.fixture
def credential(request, container):
    tokens = {"account-sas": sas_token(), "container-sas": f"?{container_sas_token(container.name)}"}
    kind = getattr(request, "param", "key")
    return KEY_FLAGS if kind == "key" else sas_flags(tokens[kind])


def test_every_write_type_reaches_the_container(cluster, container):
    fs = cluster.client({f"goosefs.user.file.replication.{key}": "1" for key in ["durable", "durable.min"]})
    names = ["AsyncThrough", "CacheThrough", "MustCache", "Through"]
    for name in names:
        fs.write_file(f"/data/{name}", LARGE, write_type=getattr(WriteType, name))
    assert {"CacheThrough", "Through"} <= set(container.keys()) and "MustCache" not in container.keys()
    cluster.cli("fs", "persist", "/data/MustCache")
    eventually(lambda: container.keys() == names)
    assert all(container.get(name) == LARGE for name in names)


def test_a_root_store_is_synced_and_hides_its_key(start_local, container, front):
    settings = {
        "goosefs.master.mount.table.root.ufs": f"az://{container.name}/base",
        "goosefs.master.ufs.active.sync.interval": "1s",
        "goosefs.underfs.azure.account": ACCOUNT,
        "goosefs.underfs.azure.endpoint": f"{front.endpoint}/{ACCOUNT}",
        f"fs.azure.account.key.{ACCOUNT}.dfs.core.windows.net": ACCOUNT_KEY,
    }
    cluster = start_local(settings)
    container.put_many({"base/d/changed": b"1", "base/d/deleted": b"1"})
    start_sync(cluster, "/d")
    container.put_many({"base/d/changed": b"22", "base/d/new": b"333"})
    container.delete("base/d/deleted")
    eventually(lambda: known(cluster, "/d") == {"changed": 2, "new": 3})
    shown = cluster.cli("getConf", *(f"-D{name}={value}" for name, value in settings.items()))
    assert "fs.azure.account.key" in shown and ACCOUNT_KEY not in shown + cluster.output()


@pytest.mark.parametrize("credential", ["key", "container-sas"], indirect=True)
def test_appends_and_renames_move_no_old_bytes(container, front, mount):
    container.put_many({"d/é +%": LARGE, "d/other": b"x"})
    append(mount / "d/é +%", b"line")
    (mount / "d").rename(mount / "e")
    assert container.contents() == {"e/é +%": LARGE + b"line", "e/other": b"x"}
    assert sum(request.request_bytes for request in front.requests()) < MIB
    assert front.requests("DeleteObject", "*/other") == [], "a batch deletes the sources"


@pytest.mark.parametrize("credential", ["account-sas"], indirect=True)
def test_a_rename_completes_although_azurite_fails_every_batch(cluster, container, front):
    container.put_many({"d/a": b"1", "d/b": b"2"})
    cluster.cli("fs", "mv", "/data/d", "/data/e")
    assert container.contents() == {"e/a": b"1", "e/b": b"2"}
    assert [request.status for request in front.requests(where=component("batch"))] == [500]


def test_an_append_sends_the_bytes_if_azure_cannot_read_its_source(container, front, mount):
    container.put("log", LARGE)
    refused = front.refuse(where=is_copy, code="CannotVerifyCopySource")
    append(mount / "log", b"line")
    assert refused.requests and container.get("log") == LARGE + b"line"


@pytest.mark.parametrize("body", [b"", b"small", LARGE], ids=len)
def test_headers_and_tags_survive_copies_and_renames(cluster, container, front, s3, body):
    metadata = {"a1": "1", "a_b": "2", "s3cmd-attrs": "a=b&c", "hdi_isfolder": "true", "plain": "x"}
    headers = {"Metadata": metadata, "ContentType": "text/csv", "ContentEncoding": "gzip", "CacheControl": "no-cache"}
    s3.put_object(Bucket="data", Key="a", Body=body, Tagging="team=a%20b", **headers)
    s3.copy_object(Bucket="data", Key="copy", CopySource="data/a")
    s3.copy_object(Bucket="data", Key="a", CopySource="data/a", MetadataDirective="REPLACE", Metadata={"new": "1"})
    cluster.cli("fs", "mv", "/data/copy", "/data/moved")
    stored = container.head("moved")
    assert stored["x-ms-meta-plain"] == "x" and "x-ms-meta-hdi_isfolder" not in stored

    cluster.cli("ns", "delete", "--force", "data")
    cluster.cli("ns", "create", "data", container.uri, *azure_flags(front.endpoint))
    for key, expected in {"moved": headers, "a": {"Metadata": {"new": "1"}}}.items():
        assert read(s3, key) == body
        found = s3.head_object(Bucket="data", Key=key)
        assert {name: found[name] for name in expected} == expected
        assert s3.get_object_tagging(Bucket="data", Key=key)["TagSet"] == [{"Key": "team", "Value": "a b"}]
    s3.delete_object_tagging(Bucket="data", Key="a")
    assert b"team" not in container.request("GET", "a", comp="tags").body


def test_a_rename_keeps_the_tier_and_refuses_an_archived_blob(cluster, container):
    for tier in ["Cool", "Archive"]:
        container.put(tier, b"x", {"x-ms-access-tier": tier})
    cluster.cli("fs", "mv", "/data/Cool", "/data/moved")
    assert container.head("moved")["x-ms-access-tier"] == "Cool"
    assert "archived" in cluster.run("fs", "mv", "/data/Archive", "/data/other").stderr
    assert container.keys() == ["Archive", "moved"]


def test_open_gateway_uploads_of_one_blob_are_independent(container, s3):
    first, second, aborted = (Upload(s3, "key").put(1, LARGE).put(2, tail) for tail in [b"1", b"2", b"3"])
    second.complete()
    assert container.get("key") == LARGE + b"2"
    first.complete()
    s3.abort_multipart_upload(**aborted.at)
    assert container.contents() == {"key": LARGE + b"1"}


def test_a_write_whose_blocks_were_discarded_is_not_acknowledged(container, front, s3):
    with concurrent.futures.ThreadPoolExecutor() as pool, front.hold(where=component("blocklist")) as held:
        put = pool.submit(s3.put_object, Bucket="data", Key="key", Body=LARGE)
        held.wait()
        container.request("PUT", "key", b"<BlockList></BlockList>", comp="blocklist")
    with pytest.raises(botocore.exceptions.ClientError) as raised:
        put.result()
    assert raised.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    assert container.get("key") == b""
    s3.put_object(Bucket="data", Key="key", Body=LARGE)
    assert container.get("key") == LARGE


@pytest.mark.parametrize("body", [b"small", LARGE], ids=len)
def test_an_exclusive_create_survives_a_lost_response(container, front, s3, body):
    options = {"status": 500, "code": "OperationTimedOut", "times": 1, "after": True}
    lost = front.refuse("PutObject", where=lambda request: "if-none-match" in request.headers, **options)
    s3.put_object(Bucket="data", Key="key", Body=body, IfNoneMatch="*")
    assert lost.requests and container.get("key") == body
    assert all("x-ms-content-crc64" in request.headers for request in front.requests("PutObject"))


@pytest.mark.parametrize("outcome", ["success", "failed"])
def test_a_rename_keeps_its_source_until_a_pending_copy_succeeds(cluster, container, front, outcome):
    container.put("source", b"data")
    statuses = ["pending", "pending", outcome]
    seen = []

    def start_copy(request):
        container.put("target")
        front.compute("HeadObject", poll)
        started.release()
        return 202, [("x-ms-copy-status", "pending"), ("x-ms-copy-id", "1")], b""

    def poll(request):
        if not statuses or not request.key.endswith("/target"):
            return None
        status = statuses.pop(0)
        seen.append(container.keys())
        if status == "success":
            container.put("target", b"data")
        return 200, [*container.head("target").items(), ("x-ms-copy-status", status), ("x-ms-copy-id", "1")], b""

    started = front.compute("PutObject", start_copy)
    cluster.cli("fs", "mv", "/data/source", "/data/target")
    assert seen == [["source", "target"]] * 3
    assert len(front.requests(where=is_copy)) == (1 if outcome == "success" else 2)
    assert container.contents() == {"target": b"data"}


def test_a_batch_keeps_a_blob_that_was_replaced(cluster, container, front):
    container.put_many({"d/a": b"old", "d/b": b"old"})
    with front.hold(where=component("batch")) as held:
        removal = cluster.spawn("fs", "rm", "-R", "/data/d")
        held.wait()
        container.put("d/b", b"new")
    removal.communicate(timeout=60)
    assert container.contents() == {"d/b": b"new"}


def test_a_delete_works_without_batches_and_names_a_lease(cluster, container, front):
    container.put_many({"d/a": b"x", "d/b": b"x"})
    container.request("PUT", "d/b", headers={"x-ms-lease-action": "acquire", "x-ms-lease-duration": "-1"}, comp="lease")
    front.refuse(where=component("batch"), code="AuthorizationPermissionMismatch")
    assert "lease" in cluster.run("fs", "rm", "-R", "/data/d").stderr
    assert container.keys() == ["d/b"]


def test_no_name_is_lost_where_utf16_order_differs_at_a_page_boundary(cluster, container):
    # Every response is also in byte order, because the two kinds of name never share one.
    names = [f"d/{EMOJI}{number:03}" for number in range(1000)] + [f"d/{FULL_WIDTH}"]
    container.put_many(dict.fromkeys(names, b""))
    assert len(cluster.cli("fs", "ls", "/data/d").splitlines()) == len(names)


def test_a_listing_after_a_full_width_name_includes_emoji(container, s3):
    names = [f"d/{FULL_WIDTH}", f"d/{EMOJI}"]
    container.put_many(dict.fromkeys(names, b""))
    assert keys(s3, StartAfter=names[0]) == names[1:]


def test_a_name_that_azure_would_alter_is_refused(container, s3, mount):
    container.put("a/b", b"kept")
    for name in ["a\\b", "a/b."]:
        with pytest.raises(botocore.exceptions.ClientError, match="choose another name"):
            s3.put_object(Bucket="data", Key=name, Body=b"other")
        with pytest.raises(OSError):
            (mount / name).write_bytes(b"other")
    assert container.contents() == {"a/b": b"kept"}


def test_an_outside_blob_below_a_name_with_a_final_dot_is_usable(cluster, container, s3):
    container.put_many({"Inc./a": b"1", "Inc./b.": b"2", "Inc/a": b"other"})
    assert read(s3, "Inc./a") == b"1"
    assert cluster.client().read_file("/data/Inc./b.") == b"2"
    cluster.cli("fs", "rm", "/data/Inc./b.")
    cluster.cli("fs", "mv", "/data/Inc.", "/data/moved")
    assert container.contents() == {"Inc/a": b"other", "moved/a": b"1"}


def test_a_blob_with_a_snapshot_keeps_its_one_name(cluster, container):
    container.put_many({"d/a": b"1", "d/ab": b"2"})
    snapshot = container.request("PUT", "d/ab", comp="snapshot").headers["x-ms-snapshot"]
    for command in ["mv /data/d/ab /data/moved", "mv /data/d /data/e", "rm /data/d/ab"]:
        assert "snapshots; delete them" in cluster.run("fs", *command.split()).stderr
        assert container.contents() == {"d/a": b"1", "d/ab": b"2"}
    cluster.cli("fs", "mv", "/data/d/a", "/data/a")
    container.request("DELETE", "d/ab", snapshot=snapshot)
    cluster.cli("fs", "mv", "/data/d", "/data/e")
    assert container.contents() == {"a": b"1", "e/ab": b"2"}


def test_an_unusable_mount_is_explained_without_its_secret(module_cluster, container, front):
    expired = sas_token(expiry="2020-01-01T00:00:00Z")
    for uri, flags, reason in [
        (container.uri, sas_flags(expired), "AuthorizationFailure"),
        (container.uri, ("--secret", "fs.azure.account.key=d3Jvbmcga2V5"), "AuthorizationFailure"),
        (container.uri.replace("container-", "missing-"), KEY_FLAGS, "ContainerNotFound"),
    ]:
        error = module_cluster.run("ns", "create", "data", uri, *azure_flags(front.endpoint, flags)).stderr
        assert reason in error and flags[1][-12:] not in error + module_cluster.output()
