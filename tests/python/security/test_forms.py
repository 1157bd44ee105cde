"""Form uploads by two users through the gateway of a secured cluster. Ann owns /data, which mounts a prefix."""

import base64
import dataclasses
import datetime
import hmac
import json

import pytest

from conftest import eventually
from s3.gateway import MIB, fails, read
from s3.test_forms import post, sign
from security.clusters import SecuredGroup
from security.test_gateway import endpoint, plaintext
from stores.cluster import store_flags

both_versions = pytest.mark.parametrize("version", ["s3", "s3v4"])


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    group = SecuredGroup(tmp_path_factory.mktemp("forms"), masters=1)
    try:
        yield group.start()
    finally:
        group.stop()


@pytest.fixture(scope="module")
def port(group):
    return group.start_gateway()


@pytest.fixture(autouse=True)
def namespace(group, bucket):
    flags = store_flags(bucket.server.endpoint)
    group.run("ns", "create", "data", f"s3://{bucket.name}/p", *flags, "--wPolicy", "CACHE_THROUGH")
    group.run("fs", "chown", "ann", "/data")
    yield
    # The gateway aborts a refused upload after it has responded.
    eventually(lambda: group.admin.run("ns", "delete", "data").returncode == 0, what="the unmount")


@pytest.fixture
def ann(group, port):
    return endpoint(group, port, "ann")


@pytest.fixture
def bob(group, port):
    return endpoint(group, port, "bob")


def sign_with_scope(signer, age_days=0, service="s3", bucket="data"):
    """Returns a form whose policy has not expired, signed with the key that is derived for a day and a service."""
    day = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=age_days)
    scope = f"{day:%Y%m%d}/us-east-1/{service}/aws4_request"
    fields = {"key": "k", "x-amz-algorithm": "AWS4-HMAC-SHA256", "x-amz-credential": f"{signer.key_id}/{scope}"}
    conditions = [{name: value} for name, value in (fields | {"bucket": bucket}).items() if value]
    policy = base64.b64encode(json.dumps({"expiration": "2999-01-01T00:00:00Z", "conditions": conditions}).encode())
    digest = f"AWS4{signer.secret}".encode()
    for part in [*scope.encode().split(b"/"), policy]:
        digest = hmac.digest(digest, part, "sha256")
    return fields | {"policy": policy, "x-amz-signature": digest.hex()}


@both_versions
def test_a_form_is_authorised_and_audited_as_its_signer(group, ann, bob, bucket, version):
    path = f"/data/{version}"
    anns = sign(ann, version, version=version)
    bobs = sign(bob, version, version=version)
    assert post(ann, anns, b"ann's").status == 204
    assert json.loads(group.run("fs", "ls", "--json", path))["owner"] == "ann"
    assert post(bob, bobs).code == "AccessDenied"
    group.run("fs", "setfacl", "-m", "user:bob:r-x", "/data")
    assert post(bob, bobs).code == "AccessDenied"
    assert bucket.contents() == {f"p/{version}": b"ann's"}
    group.run("fs", "setfacl", "-R", "-m", "user:bob:rwx", "/data")
    assert post(bob, bobs, b"bob's").status == 204
    assert bucket.contents() == {f"p/{version}": b"bob's"}

    eventually(lambda: group.audit(user="bob", operation="CommitGeneration", paths=[path], result="OK"))
    assert group.audit(user="ann", operation="CommitGeneration", paths=[path], result="OK")
    assert group.audit(user="bob", operation="BeginGeneration", paths=[path], result="PERMISSION_DENIED")
    logs = json.dumps(group.audit()) + group.log("gateway")
    for secret in [ann.secret, anns["policy"], anns.get("signature") or anns["x-amz-signature"]]:
        assert secret not in logs


@both_versions
def test_a_form_grants_only_what_was_signed(ann, bob, bucket, version):
    fields = sign(ann, "in/${filename}", version=version)
    for name, value in {
        "key": "out",
        "acl": "private",
        "Content-Type": "text/html",
        "success_action_redirect": ann.url,
        "x-amz-meta-by": "bob",
        "x-amz-server-side-encryption": "AES256",
        "x-amz-tagging": "a=1",
    }.items():
        response = post(ann, fields | {name: value})
        assert response.code == "AccessDenied" and name.lower() in response.body.decode(), name
    assert post(ann, fields, file_name="..").code == "InvalidArgument"
    assert b"expired" in post(ann, sign(ann, version=version, ExpiresIn=-60)).body
    assert b"requires HTTPS" in post(plaintext(ann), fields).body
    assert b"anonymous access is off" in post(ann, {"key": "in/a.txt"}).body
    mixed = dataclasses.replace(ann, secret=bob.secret)
    assert post(ann, sign(mixed, version=version)).code == "SignatureDoesNotMatch"
    assert bucket.contents() == {}
    assert post(ann, fields, file_name="../a.txt").status == 204
    assert bucket.contents() == {"p/in/a.txt": b"new"}


def test_a_form_stays_within_its_scope_bucket_and_mounted_prefix(ann, bucket):
    store = f"/{bucket.name}"
    eventually(lambda: post(ann, sign(ann, "p/k", bucket=bucket.name), b"old", store).status == 204)
    assert post(ann, sign(ann, "k", bucket=bucket.name), path=store).code == "AccessDenied"
    assert post(ann, sign(ann, "p/k"), path=store).code == "AccessDenied"
    assert post(ann, sign_with_scope(ann, bucket=None)).code == "AccessDenied"
    assert post(ann, sign_with_scope(ann, service="sts")).code == "InvalidArgument"
    for age_days in [9, -3]:
        assert post(ann, sign_with_scope(ann, age_days)).code == "AccessDenied"
    assert bucket.contents() == {"p/k": b"old"}
    assert post(ann, sign_with_scope(ann, age_days=6)).status == 204


def test_a_file_of_the_wrong_size_leaves_the_old_object(ann, bucket):
    bucket.put("p/k", b"old")
    fields = sign(ann, conditions=[["content-length-range", MIB, 2 * MIB]])
    for length, code in [(0, "EntityTooSmall"), (MIB - 1, "EntityTooSmall"), (2 * MIB + 1, "EntityTooLarge")]:
        assert post(ann, fields, bytes(length)).code == code
    assert bucket.contents() == {"p/k": b"old"} and read(ann.client(), "k") == b"old"
    for length in [MIB, 2 * MIB]:
        assert post(ann, fields, bytes(length)).status == 204
        assert bucket.get("p/k") == bytes(length)


def test_a_form_ends_with_its_key_or_user(group, port, ann, bucket):
    group.run("fs", "chmod", "777", "/data")
    signers = {name: endpoint(group, port, name) for name in ["ann", "disabled", "promoted"]}
    forms = {name: sign(signer, name) for name, signer in signers.items()}
    assert [post(ann, fields).status for fields in forms.values()] == [204] * 3
    group.run("s3key", "revoke", signers["ann"].key_id)
    group.run("user", "disable", "disabled")
    group.configure({"goosefs.security.superusers": "admin,promoted"})
    eventually(lambda: post(ann, forms["ann"]).code == "InvalidAccessKeyId", what="the revocation")
    eventually(lambda: b"superuser" in post(ann, forms["promoted"]).body, what="the promotion")
    assert [post(ann, fields, b"late").status for fields in forms.values()] == [403] * 3
    assert bucket.contents() == {f"p/{name}": b"new" for name in forms}
    assert post(ann, sign(ann)).status == 204


def test_bucket_tags_need_the_permissions_of_the_directory(ann, bob):
    tags = [{"Key": "team", "Value": "a"}]
    ann.client().put_bucket_tagging(Bucket="data", Tagging={"TagSet": tags})
    stranger = bob.client()
    for call in [stranger.get_bucket_tagging, stranger.delete_bucket_tagging]:
        with fails("AccessDenied"):
            call(Bucket="data")
    with fails("AccessDenied"):
        stranger.put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "team", "Value": "b"}]})
    assert ann.client().get_bucket_tagging(Bucket="data")["TagSet"] == tags
