"""Access keys, signatures and permissions."""

import dataclasses
import json

from conftest import eventually
from s3.gateway import Endpoint, Upload, fails, listed, proxy_process, read

AT = {"Bucket": "data", "Key": "k"}


def test_users_manage_only_their_own_keys(cluster, connect):
    ann = connect(cluster, "ann")
    for command in [("create", "ann"), ("ls", "ann"), ("revoke", ann.key_id)]:
        assert "another user's access keys" in cluster.run("s3key", *command, user="bob").stderr
    cluster.cli("s3key", "create", "bob", user="bob")
    assert json.loads(cluster.cli("s3key", "ls", "--json", user="ann"))["accessKeyId"] == ann.key_id
    assert len(cluster.cli("s3key", "ls", "--json").splitlines()) == 2
    assert ann.request("GET", "/").status == 200
    cluster.cli("s3key", "revoke", ann.key_id, user="ann")
    eventually(lambda: ann.request("GET", "/").code == "InvalidAccessKeyId", 15, "the revocation")


def test_secrets_are_sealed_at_rest(cluster, gateway):
    assert gateway.request("GET", "/").status == 200
    assert gateway.secret not in cluster.cli("s3key", "ls", "--json")
    cluster.stop()
    files = [path for path in cluster.directory.rglob("*") if path.is_file()]
    assert any(gateway.key_id.encode() in path.read_bytes() for path in files)
    assert not any(gateway.secret.encode() in path.read_bytes() for path in files)


def test_gateway_needs_the_cluster_key(cluster, gateway, start_local):
    with proxy_process(start_local(), cluster.address) as (_, port):
        misconfigured = dataclasses.replace(gateway, port=port)
        assert misconfigured.request("GET", "/").code == "ServiceUnavailable"
        ready = misconfigured.unsigned("GET", "/readyz")
        assert ready.status == 503 and b"goosefs.security.secret.key.file" in ready.body


def test_gateway_acts_only_for_the_users_it_may_impersonate(start_cluster, bucket):
    bucket.put("k", b"1")
    cluster = start_cluster({"goosefs.master.security.impersonation.gate.users": "ann"})
    with proxy_process(cluster, cluster.address, {"goosefs.security.login.username": "gate"}) as (_, port):
        assert Endpoint.create_key(cluster.cli, port, "ann").request("GET", "/data/k").body == b"1"
        assert Endpoint.create_key(cluster.cli, port, "bob").request("GET", "/data/k").code == "AccessDenied"


def test_requests_have_their_users_permissions(cluster, connect):
    ann, bob = (connect(cluster, user).client() for user in ["ann", "bob"])
    at = {"Bucket": "anns", "Key": "d/k"}
    ann.create_bucket(Bucket="anns")
    bob.create_bucket(Bucket="bobs")
    Upload(ann, "d/k", "anns").put(1, b"1").complete()
    assert "owner: ann" in cluster.cli("fs", "stat", "/anns/d/k")
    assert read(bob, "d/k", "anns") == b"1"
    with fails("AccessDenied"):
        bob.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    cluster.cli("fs", "chmod", "600", "/anns/d/k")
    cluster.cli("fs", "chmod", "711", "/anns")
    upload = Upload(ann, "d/k", "anns")
    for denied in [
        lambda: bob.get_object(**at),
        lambda: bob.put_object(**at),
        lambda: bob.delete_object(**at),
        lambda: bob.create_multipart_upload(**at),
        lambda: bob.copy_object(Bucket="bobs", Key="k", CopySource=at),
        lambda: bob.upload_part(**upload.at, PartNumber=1),
        lambda: bob.abort_multipart_upload(**upload.at),
        lambda: listed(bob, "anns"),
    ]:
        with fails("AccessDenied"):
            denied()
    assert "Uploads" not in bob.list_multipart_uploads(Bucket="anns")
    assert len(ann.list_multipart_uploads(Bucket="anns")["Uploads"]) == 1


def test_emptied_home_directory_keeps_its_owner(cluster, connect):
    cluster.cli("fs", "mkdir", "/data/home/ann")
    cluster.cli("fs", "chmod", "777", "/data/home")
    cluster.cli("fs", "chown", "ann", "/data/home/ann")
    ann = connect(cluster, "ann")
    assert [ann.request(method, "/data/home/ann/d/k").status for method in ["PUT", "DELETE"]] == [200, 204]
    assert connect(cluster, "bob").request("PUT", "/data/home/ann/k").code == "AccessDenied"


def test_signatures_and_presigned_urls(gateway, s3):
    assert gateway.unsigned("GET", "/data").code == "AccessDenied"
    assert b"check the secret key" in dataclasses.replace(gateway, secret="wrong").request("GET", "/").body
    with fails("InvalidRequest"):
        gateway.client(signature_version="s3").list_buckets()
    v4 = gateway.client(signature_version="s3v4")
    for client, body in [(s3, b"default"), (v4, b"v4")]:
        put, get = (client.generate_presigned_url(method, AT) for method in ["put_object", "get_object"])
        assert gateway.unsigned("PUT", put, body).status == 200
        assert gateway.unsigned("PUT", put, headers={"x-amz-copy-source": "data/other"}).status == 403
        assert gateway.unsigned("GET", get).body == body
        assert gateway.unsigned("GET", get.replace("/k?", "/j?")).code == "SignatureDoesNotMatch"
        assert gateway.unsigned("GET", client.generate_presigned_url("get_object", AT, 8 * 86400)).status == 400
    brief = v4.generate_presigned_url("get_object", AT, 1)
    eventually(lambda: gateway.unsigned("GET", brief).code == "AccessDenied", 15, "the URL to expire")


def test_anonymous_requests_run_as_the_configured_user(start_cluster, connect, bucket):
    bucket.put("k", b"public")
    cluster = start_cluster({"goosefs.proxy.s3.anonymous.user": "guest"})
    gateway = connect(cluster)
    assert gateway.unsigned("GET", "/data/k").body == b"public"
    assert gateway.unsigned("PUT", "/data/k", b"new").code == "AccessDenied"
