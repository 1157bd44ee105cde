"""boto3 against the S3 gateway of a secured cluster."""

import concurrent.futures
import contextlib
import dataclasses
import json
import os
import ssl
import threading

import pytest

from conftest import eventually
from s3.gateway import MIB, Endpoint, Upload, fails, listed, read
from security.browsing import fetch, findings
from security.clusters import KEY_FILE, SecuredGroup, https_get
from security.credentials import MODE, Authority, replace_file
from stores.cluster import store_flags

CONNECTIONS_MAX = 20


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    settings = {"goosefs.proxy.s3.connections.max": CONNECTIONS_MAX}
    group = SecuredGroup(tmp_path_factory.mktemp("gateway"), settings, masters=1)
    try:
        yield group.start()
    finally:
        group.stop()


@pytest.fixture(scope="module")
def port(group):
    return group.start_gateway()


def endpoint(group, port, user):
    key = Endpoint.create_key(group.admin.cli, port, user)
    return dataclasses.replace(key, certificate=str(group.authority / "ca.pem"))


def plaintext(endpoint):
    return dataclasses.replace(endpoint, certificate=None)


def exercise(s3, bucket):
    data = os.urandom(5 * MIB)
    s3.put_object(Bucket=bucket, Key="a/small", Body=b"small", Tagging="k=v")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/a/small")
    upload, abandoned = Upload(s3, "big", bucket).put(1, data).put(2, b"end"), Upload(s3, "gone", bucket).put(1, b"x")
    assert len(s3.list_multipart_uploads(Bucket=bucket)["Uploads"]) == 2
    upload.complete()
    s3.abort_multipart_upload(**abandoned.at)
    s3.delete_object(Bucket=bucket, Key="a/small")
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    assert listed(s3, bucket)[0] == ["big", "copy"]
    assert (read(s3, "big", bucket), read(s3, "copy", bucket)) == (data + b"end", b"small")


def test_a_gateway_without_the_cluster_key_acts_as_each_user(group, port):
    assert KEY_FILE not in group.sites["gateway"].settings
    group.home("ann")
    ann, bob = (endpoint(group, port, user) for user in ["ann", "bob"])
    exercise(ann.client(), "ann")
    assert json.loads(group.run("fs", "ls", "--json", "/ann/big"))["owner"] == "ann"
    with fails("AccessDenied"):
        bob.client().put_object(Bucket="ann", Key="intruder", Body=b"x")
    with fails("AccessDenied") as refusal:
        read(plaintext(ann).client(), "copy", "ann")
    assert "requires HTTPS" in str(refusal.value)
    eventually(lambda: f"127.0.0.1:{port}" in group.run("fsadmin", "report", "servers"))


def test_a_private_store_keeps_its_bucket_name(group, port, bucket, proxy):
    group.run("ns", "create", "lake", f"s3://{bucket.name}/", *store_flags(proxy.endpoint), "--wPolicy", "3")
    group.run("fs", "chown", "ann", "/lake")
    s3 = endpoint(group, port, "ann").client()
    exercise(s3, bucket.name)
    assert bucket.get("copy") == b"small"
    bucket.put("outside", b"written directly")
    assert "outside" in listed(s3, "lake")[0] and read(s3, "outside", "lake") == b"written directly"
    stranger = endpoint(group, port, "bob").client()
    with fails("AccessDenied"):
        read(stranger, "outside", bucket.name)
    assert bucket.name not in [it["Name"] for it in stranger.list_buckets()["Buckets"]]


def test_keys_belong_to_ordinary_users(group, port):
    assert json.loads(group.token_user("carol").cli("s3key", "create", "--json"))["user"] == "carol"
    assert "name an ordinary user" in group.admin.fails("s3key", "create")
    promoted = endpoint(group, port, "dave")
    group.configure({"goosefs.security.superusers": "admin,dave"})
    eventually(lambda: promoted.key_id in findings(group.admin, "superusers").get("master", ""))
    with fails("AccessDenied") as refusal:
        promoted.client().list_buckets()
    assert "superuser" in str(refusal.value)


def test_unauthenticated_connections_do_not_use_up_the_limit(group, port):
    group.home("erin")
    erin = endpoint(group, port, "erin")
    s3 = erin.client()
    with contextlib.ExitStack() as stack:
        for _ in range(30 * CONNECTIONS_MAX):
            stack.enter_context(erin.connect())
        assert listed(s3, "erin") == ([], [])


@pytest.mark.parametrize("mode", ["require", pytest.param("off", marks=pytest.mark.full)])
def test_an_outside_certificate_is_reloaded(start_group, tmp_path, mode):
    first, second = (Authority(os.environ["GOOSEFS_BIN"], tmp_path / name).init() for name in ["first", "second"])
    file = first / "gateway.pem"
    settings = {f"goosefs.proxy.tls.{name}.file": file for name in ["certificate", "key"]}
    group = start_group(settings, masters=1, workers=0, mode=mode)
    port = group.start_gateway()
    old, new = (authority.context(group.authority / "admin.pem") for authority in [first, second])
    if mode == "off":
        old.maximum_version = ssl.TLSVersion.TLSv1_2
    assert fetch(port, "/metrics").status == 403
    assert fetch(port, "/metrics", first.context()).status == (200 if mode == "off" else 401)
    replace_file(file, "not a certificate")
    eventually(lambda: "\ngoosefs_proxy_tls_reload_failed 1\n" in fetch(port, "/metrics", old).text)
    replace_file(file, (second / "gateway.pem").read_text())
    eventually(lambda: "\ngoosefs_proxy_tls_reload_failed 0\n" in (https_get(port, "/metrics", new) or ""))


def test_no_request_fails_while_the_cluster_moves_to_tls(start_group):
    group = start_group(masters=1, mode="off")
    port, admin = group.start_gateway(), group.plaintext_user("admin")
    admin.cli("fs", "mkdir", "/data")
    admin.cli("fs", "chown", "ann", "/data")
    key = Endpoint.create_key(admin.cli, port, "ann")
    clients, rounds, stop = [key.client()], [], threading.Event()
    upload = Upload(clients[0], "spanning").put(1, b"begun in plaintext")
    ports = {"master": group.ports[0]["web"], "worker": group.workers["worker0"][1], "proxy": port}

    def work():
        while not stop.is_set():
            data = os.urandom(50_000)
            clients[-1].put_object(Bucket="data", Key="key", Body=data)
            assert read(clients[-1], "key") == data
            # Each probe looks up an access key.
            assert fetch(port, "/readyz").status == 200
            rounds.append(None)

    def keep_working():
        goal = len(rounds) + 3
        eventually(lambda: working.result() if working.done() else len(rounds) >= goal, 60)

    def advance(mode, number):
        group.configure({MODE: mode})
        eventually(lambda: {group.scrape(web, f"goosefs_{role}_tls_mode") for role, web in ports.items()} == {number})
        keep_working()

    with concurrent.futures.ThreadPoolExecutor() as threads:
        working = threads.submit(work)
        try:
            advance("accept", 1)
            advance("connect", 2)
            assert group.scrape(port, "goosefs_proxy_tls_plaintext_connections") == 1
            clients.append(dataclasses.replace(key, certificate=str(group.authority / "ca.pem")).client())
            keep_working()
            advance("require", 3)
        finally:
            stop.set()
        working.result()
    with fails("AccessDenied"):
        upload.complete()
    upload.client = clients[-1]
    upload.complete()
    assert read(clients[-1], "spanning") == b"begun in plaintext"
