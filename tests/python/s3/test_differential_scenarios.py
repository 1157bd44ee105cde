"""Runs fixed scenarios through the gateway and directly on MinIO, and compares the responses and the buckets.

A scenario yields the outcomes to compare. `client` is the server under test, and `outside` goes straight to its bucket.
"""

import urllib.parse
from xml.etree import ElementTree

import pytest

from s3.gateway import MIB, Endpoint
from s3.test_differential import BODIES, KEYS, Session
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket

pytestmark = [pytest.mark.minio, pytest.mark.shared_cluster]

TAGGING = {"tagging": ""}
TAGS = b"<Tagging><TagSet><Tag><Key>k</Key><Value>v w</Value></Tag></TagSet></Tagging>"
REPLACE = {"x-amz-metadata-directive": "REPLACE"}


def describe(bucket):
    """Returns everything that an outside program can see of each key, markers included."""

    def describe_key(key):
        tags = bucket.client.get_object_tagging(Bucket=bucket.name, Key=key)["TagSet"]
        head = bucket.head(key)
        return (
            hash(bucket.get(key)),
            head["Metadata"],
            head.get("CacheControl"),
            {it["Key"]: it["Value"] for it in tags},
        )

    return {key: describe_key(key) for key in bucket.keys()}


@pytest.fixture
def compare(gateway, bucket, minio_server):
    def compare(scenario):
        reference, minio = Bucket(minio_server), Endpoint(minio_server.port, ACCESS_KEY, SECRET_KEY)
        expected = list(scenario(Session(minio, reference.name, 0), reference))
        actual = list(scenario(Session(gateway, "data", 0), bucket))
        for (request, ours), (_, theirs) in zip(actual, expected, strict=True):
            assert ours == theirs, request
        assert describe(bucket) == describe(reference)

    return compare


def source(client, key):
    return {"x-amz-copy-source": urllib.parse.quote(f"{client.bucket}/{key}")}


def delete_all(client, keys, version=""):
    objects = "".join(f"<Object><Key>{key}</Key>{version}</Object>" for key in keys)
    return client.send("POST", "", {"delete": ""}, f"<Delete>{objects}</Delete>".encode())


def upload(client, key, parts, headers=()):
    """Makes an object from parts that are bodies or the headers of a copy, and returns the completion's outcome."""
    client.send("POST", key, {"uploads": ""}, headers=headers)
    query, listed = {"uploadId": ElementTree.fromstring(client.last.body).findtext("{*}UploadId")}, ""
    for number, part in enumerate(parts, 1):
        client.send("PUT", key, query | {"partNumber": number}, **{"body" if type(part) is bytes else "headers": part})
        etag = client.last.headers["etag"] or ElementTree.fromstring(client.last.body).findtext("{*}ETag")
        listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
    return client.send("POST", key, query, f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode())


def test_versions(compare):
    def scenario(client, outside):
        outside.put_many(dict.fromkeys(KEYS, b"1"))
        yield client.send("GET", "", {"versioning": ""})
        yield client.send("GET", "", {"object-lock": ""})
        after = {"key-marker": "a.txt", "version-id-marker": "null"}
        for query in [{}, {"delimiter": "/"}, {"prefix": "a/"}, {"max-keys": 2}, {"key-marker": "a0"}, after]:
            yield client.send("GET", "", {"versions": ""} | query)
        for method in ["GET", "HEAD", "DELETE", "HEAD"]:
            yield client.send(method, "a0", {"versionId": "null"})
        yield client.send("GET", "a-1", {"versionId": "1"})
        yield delete_all(client, ["a-1", "a/b"], "<VersionId>null</VersionId>")

    compare(scenario)


def test_object_attributes(compare):
    def scenario(client, _):
        yield client.send("PUT", "k", body=BODIES[3])
        for key, names in [("k", "ETag,ObjectSize,StorageClass"), ("k", "ETag"), ("k", "Colour"), ("no", "ETag")]:
            yield client.send("GET", key, {"attributes": ""}, headers={"x-amz-object-attributes": names})

    compare(scenario)


def test_lenient_headers_and_error_fields(compare):
    def scenario(client, _):
        yield client.send("PUT", "k", (), b"body", {"expires": "0", "content-disposition": "inline; filename=é"})
        for headers in [{"if-modified-since": "0"}, {"range": "bytes=0-0,2-2"}, {"range": "lines=1"}]:
            yield client.send("GET", "k", headers=headers)
        for key in ["k", "no <&> key"]:
            request, _ = client.send("GET", key, headers={"range": "bytes=9-10"})
            error = ElementTree.fromstring(client.last.body)
            yield request, [error.findtext(name) for name in ["Code", "Key", "ActualObjectSize"]]

    compare(scenario)


def test_tags_reach_the_store(compare):
    def scenario(client, _):
        tagged = {"x-amz-tagging": "a=1&b=x%20y"}
        for key in ["put", "changed", "cleared", "overwritten"]:
            yield client.send("PUT", key, (), b"1", tagged)
        yield upload(client, "parts", [b"1"], tagged)
        yield client.send("PUT", "changed", TAGGING, TAGS)
        yield client.send("DELETE", "cleared", TAGGING)
        yield client.send("PUT", "overwritten", (), b"2")

    compare(scenario)


def test_tags_come_from_the_store(compare):
    def scenario(client, outside):
        outside.put("k", b"1", Tagging="a=1")
        yield client.send("GET", "k", TAGGING)
        yield client.send("PUT", "k", headers=source(client, "k") | REPLACE | {"x-amz-meta-new": "1"})
        yield client.send("GET", "k", TAGGING)
        outside.client.put_object_tagging(
            Bucket=outside.name, Key="k", Tagging={"TagSet": [{"Key": "b", "Value": "2"}]}
        )
        yield client.send("GET", "k", TAGGING)

    compare(scenario)


def test_marker_metadata(compare):
    def scenario(client, outside):
        outside.put("theirs/", Metadata={"mode": "448"})
        yield client.send("PUT", "d/", headers={"x-amz-meta-mode": "493"})
        client.send("PUT", "d/k", (), b"1")
        for key in ["d/", "theirs/"]:
            request, (status, _) = client.send("HEAD", key)
            yield request, (status, client.last.headers["x-amz-meta-mode"])
        yield client.send("PUT", "d/", headers={"x-amz-meta-mode": "511"})

    compare(scenario)


def test_deletes_beside_foreign_markers(compare):
    def scenario(client, outside):
        for key in ["inbox/", "inbox/today/", "inbox/today/job", "batch/", "batch/k", "bare/d/k"]:
            outside.put(key)
        yield client.send("DELETE", "inbox/today/job")
        yield client.send("DELETE", "bare/d/k")
        yield delete_all(client, ["batch/k"])
        yield client.send("GET", "", {"list-type": 2, "delimiter": "/"})

    compare(scenario)


def test_batch_deletes(compare):
    def scenario(client, outside):
        keys = [f"d{n % 7}/{n}" for n in range(300)]
        outside.put_many(dict.fromkeys(keys[:200], b"1"))
        client.send("GET", "", {"list-type": 2})
        outside.put_many(dict.fromkeys(keys[150:250], b"unknown to the gateway"))
        yield delete_all(client, keys[3:])
        yield client.send("GET", "", {"list-type": 2})

    compare(scenario)


def test_copies_within_the_store(compare):
    def scenario(client, outside):
        outside.put("large", BODIES[3] * 100, Metadata={"note": "1"}, CacheControl="no-cache")
        large = source(client, "large")
        yield client.send("PUT", "same", headers=large)
        yield client.send("PUT", "replaced", headers=large | REPLACE | {"x-amz-meta-new": "2"})
        yield client.send("PUT", "unmet", headers=large | {"x-amz-copy-source-if-match": '"other"'})
        yield upload(client, "parts", [large | {"x-amz-copy-source-range": f"bytes=1-{5 * MIB}"}, b"end"])
        yield upload(client, "whole", [large, large | {"x-amz-copy-source-range": "bytes=7-9"}])
        for key in ["same", "replaced", "parts"]:
            yield client.send("GET", key, headers={"range": "bytes=0-99"})

    compare(scenario)


def test_copies_keep_or_replace_the_stores_tags(compare):
    def scenario(client, outside):
        outside.put("k", b"1", Tagging="a=1")
        yield client.send("PUT", "kept", headers=source(client, "k"))
        new = {"x-amz-tagging-directive": "REPLACE", "x-amz-tagging": "b=2"}
        yield client.send("PUT", "replaced", headers=source(client, "k") | new)

    compare(scenario)
