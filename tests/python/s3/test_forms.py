"""Form uploads (PostObject)."""

import base64
import dataclasses
import hashlib
import os
from xml.etree import ElementTree

import pytest
from urllib3 import encode_multipart_formdata

from conftest import eventually
from s3.gateway import MIB, Endpoint, Response, read
from stores.s3 import ACCESS_KEY, SECRET_KEY

pytestmark = pytest.mark.shared_cluster
APP = "https://app.example.com"


def sign(endpoint, key="k", fields=(), conditions=(), bucket="data", version="s3v4", **options):
    """Returns the fields of a signed form, whose policy requires the given `fields`."""
    fields = dict(fields)
    conditions = [*conditions, *({name: value} for name, value in fields.items())]
    client = endpoint.client(signature_version=version)
    return client.generate_presigned_post(bucket, key, fields, conditions, **options)["fields"]


def encode(fields, data=b"new", file_name="a.txt"):
    body, content_type = encode_multipart_formdata([*fields.items(), ("file", (file_name, data))])
    return body, {"Content-Type": content_type}


def post(endpoint, fields, data=b"new", path="/data", headers=(), **options):
    body, content_type = encode(fields, data, **options)
    return endpoint.unsigned("POST", path, body, content_type | dict(headers))


def without(fields, name):
    return {other: value for other, value in fields.items() if other != name}


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_a_form_reaches_the_store_with_its_headers_and_tags(gateway, s3, bucket, version):
    tagging = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>"
    given = {"Content-Type": "image/png", "x-amz-meta-By": "ann", "acl": "private", "tagging": tagging}
    fields = sign(gateway, "in/${filename}", given, version=version) | {"x-ignore-note": "1"}
    data = os.urandom(MIB) + b"\r\n--"
    response = post(gateway, fields, data, file_name="C:\\tmp\\é; 1%+.png", headers={"x-amz-meta-unsigned": "1"})
    key = "in/é; 1%+.png"
    assert (response.status, response.headers["etag"]) == (204, f'"{hashlib.md5(data).hexdigest()}"')
    assert bucket.contents() == {key: data} and read(s3, key) == data
    head = bucket.head(key)
    assert (head["ContentType"], head["Metadata"]) == ("image/png", {"by": "ann"})
    assert s3.get_object_tagging(Bucket="data", Key=key)["TagSet"] == [{"Key": "a", "Value": "1"}]


@pytest.mark.minio
def test_responses_are_those_of_minio(gateway, bucket):
    def outcome(endpoint, fields):
        response = post(endpoint, sign(endpoint, "d/k", fields, bucket=bucket.name), b"", f"/{bucket.name}")
        document = ElementTree.fromstring(response.body.decode().replace(endpoint.url, "") or "<none/>")
        page, _, query = response.headers["location"].replace(endpoint.url, "").partition("?")
        parameters = sorted(query.replace("%2F", "/").split("&"))
        return response.status, page, parameters, {element.tag: element.text for element in document}

    minio = Endpoint(bucket.server.port, ACCESS_KEY, SECRET_KEY)
    eventually(lambda: gateway.request("HEAD", f"/{bucket.name}").status == 200, what="the store's name")
    statuses = [{"success_action_status": status} for status in ["200", "201", "404"]]
    for fields in [{}, *statuses, {"success_action_redirect": f"{APP}/done?step=2"}]:
        assert outcome(gateway, fields) == outcome(minio, fields)


def test_a_form_that_violates_its_policy_changes_nothing(gateway, s3, bucket):
    s3.put_object(Bucket="data", Key="in/a.txt", Body=b"old")
    conditions = [["content-length-range", 2, 4], ["starts-with", "$Content-Type", "image/"]]
    fields = sign(gateway, "in/${filename}", conditions=conditions) | {"Content-Type": "image/png"}
    stranger = dataclasses.replace(gateway, secret="wrong")
    for code, changed in [
        ("AccessDenied", fields | {"key": "out"}),
        ("AccessDenied", fields | {"x-amz-meta-extra": "1"}),
        ("AccessDenied", fields | {"Content-Type": "image/png, text/html"}),
        ("AccessDenied", without(fields, "Content-Type")),
        ("AccessDenied", sign(gateway, bucket="other")),
        ("AccessDenied", sign(gateway, bucket="other") | {"bucket": "other"}),
        ("AccessDenied", sign(gateway, ExpiresIn=-60)),
        ("AccessDenied", {"key": "k"}),
        ("InvalidArgument", fields | {"key": "in/../out"}),
        ("InvalidArgument", fields | {"KEY": "out"}),
        *(("InvalidArgument", without(fields, name)) for name in ["key", "policy", "x-amz-signature"]),
        ("SignatureDoesNotMatch", fields | {"policy": sign(gateway)["policy"]}),
        ("SignatureDoesNotMatch", sign(stranger)),
        ("SignatureDoesNotMatch", sign(stranger, version="s3")),
        ("InvalidPolicyDocument", sign(gateway, conditions=[["content-length-range", 1]])),
        ("BadDigest", fields | {"x-amz-checksum-sha256": base64.b64encode(bytes(32))}),
        ("KeyTooLongError", fields | {"key": "in/" + "${filename}/" * 200}),
        ("MaxPostPreDataLengthExceededError", fields | {"x-ignore-long": "v" * 40_000}),
        ("MalformedXML", sign(gateway, fields={"tagging": "a=1"})),
        ("NotImplemented", sign(gateway, fields={"acl": "public-read"})),
        ("NotImplemented", sign(gateway, fields={"x-amz-server-side-encryption": "AES256"})),
    ]:
        assert post(gateway, changed).code == code, changed
    assert [post(gateway, fields, bytes(length)).code for length in [1, 5]] == ["EntityTooSmall", "EntityTooLarge"]
    assert post(gateway, fields, path="/data/k").code == "MethodNotAllowed"
    assert post(gateway, sign(gateway, bucket="missing"), path="/missing").code == "NoSuchBucket"
    body, headers = encode(fields)
    assert gateway.unsigned("POST", "/data", body[:-10], headers).code == "MalformedPOSTRequest"
    assert bucket.contents() == {"in/a.txt": b"old"} and read(s3, "in/a.txt") == b"old"
    assert [post(gateway, fields, bytes(length)).status for length in [2, 4]] == [204, 204]


def test_the_file_name_is_expanded_in_every_field_before_the_policy_applies(gateway, bucket):
    fields = sign(gateway, conditions=[["starts-with", "$x-amz-meta-name", "cat"]]) | {"x-amz-meta-name": "${filename}"}
    assert post(gateway, fields, file_name="dog.png").code == "AccessDenied"
    repeated = fields | {"x-ignore-names": "${filename}" * 200}
    assert post(gateway, repeated, file_name="cat" * 80).code == "MaxPostPreDataLengthExceededError"
    assert post(gateway, sign(gateway, "${filename}"), file_name="").code == "InvalidArgument"
    assert post(gateway, fields, file_name="cat.png").status == 204
    assert bucket.head("k")["Metadata"] == {"name": "cat.png"}


def test_a_form_is_refused_before_its_file_arrives(gateway):
    body, headers = encode(sign(gateway) | {"key": "other"})
    head = f"POST /data HTTP/1.1\r\nHost: localhost\r\nContent-Type: {headers['Content-Type']}\r\n"
    with gateway.connect(f"{head}Content-Length: {1 << 30}\r\n\r\n".encode() + body[:-10]) as connection:
        assert Response.read(connection).code == "AccessDenied"


def test_a_form_has_the_permissions_of_its_signer(cluster, connect, bucket):
    ann = connect(cluster, "ann")
    fields = sign(ann, "team/k")
    cluster.cli("fs", "mkdir", "/data/team")
    assert post(ann, fields).code == "AccessDenied"
    cluster.cli("fs", "setfacl", "-m", "user:ann:rwx", "/data/team")
    assert post(ann, fields, b"ann's").status == 204
    assert "owner: ann" in cluster.cli("fs", "stat", "/data/team/k")
    cluster.cli("user", "disable", "ann")
    assert post(ann, fields).status == 403
    assert bucket.get("team/k") == b"ann's"


def test_origins_anonymous_forms_and_a_file_beyond_the_memory_budget(start_cluster, connect, bucket):
    settings = {"anonymous.user": "guest", "cors.origins": APP, "memory.size": "32MB"}
    cluster = start_cluster({f"goosefs.proxy.s3.{name}": value for name, value in settings.items()})
    gateway = connect(cluster)
    cluster.cli("fs", "mkdir", "/data/drop")
    anonymous = {"key": "drop/k"}
    assert post(gateway, anonymous).code == "AccessDenied"
    cluster.cli("fs", "chmod", "777", "/data/drop")
    assert post(gateway, anonymous, headers={"Origin": APP}).code == "AccessDenied"
    assert post(gateway, sign(gateway), headers={"Origin": "https://other.example.com"}).code == "AccessDenied"
    assert bucket.contents() == {}
    assert post(gateway, anonymous, path="/", headers={"Host": "data.localhost"}).status == 204
    preflight = gateway.unsigned("OPTIONS", "/data", headers={"Origin": APP, "Access-Control-Request-Method": "POST"})
    data = os.urandom(34 * MIB)
    response = post(gateway, sign(gateway), data, headers={"Origin": APP})
    assert [it.headers["access-control-allow-origin"] for it in [preflight, response]] == [APP, APP]
    assert bucket.contents() == {"drop/k": b"new", "k": data}
