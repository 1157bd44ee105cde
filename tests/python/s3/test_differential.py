"""Sends the same seeded requests to the gateway and to MinIO, and compares the responses."""

import base64
import hashlib
import random
import urllib.parse
from xml.etree import ElementTree

import pytest

from conftest import rounds
from s3.gateway import MIB, Endpoint
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket

KEYS = ["a-1", "a.txt", "a/b", "a/c/d", "a/c-e", "a0", "x y+z", "é/<&>"]
BODIES = [b"", b"x", b"0123456789", random.Random(0).randbytes(70_000)]
ETAGS = [f'"{hashlib.md5(body).hexdigest()}"' for body in BODIES]
DATES = ["Sat, 01 Jan 2000 00:00:00 GMT", "Fri, 01 Jan 2100 00:00:00 GMT"]
STORED = {
    "content-type": ["text/plain", "a/b; c=d"],
    "cache-control": ["no-cache"],
    "content-disposition": ["inline"],
    "content-language": ["de"],
    "x-amz-meta-note": ["1", "<&>"],
}
CONDITIONS = {"if-match": ETAGS, "if-none-match": ETAGS, "if-modified-since": DATES, "if-unmodified-since": DATES}
RANGES = {"range": ["bytes=0-0", "bytes=2-5", "bytes=5-", "bytes=9-99999", "bytes=80000-"]}
OBJECT_HEADERS = [*STORED, "etag", "content-length", "content-range", "x-amz-tagging-count"]
# Times, opaque tokens and the names of the bucket and its owner differ by nature.
IGNORED = {"LastModified", "UploadId", "NextContinuationToken", "NextMarker", "NextPartNumberMarker"}
IGNORED |= {"Name", "Bucket", "Location", "Owner", "Initiator", "NextKeyMarker", "NextVersionIdMarker"}


def fields(element):
    """Returns the non-empty children by name. Only the order of children with the same name matters."""
    children = {}
    for child in element:
        name = child.tag.rpartition("}")[2]
        if name not in IGNORED and (value := fields(child)):
            children.setdefault(name, []).append(value)
    return children or element.text


class Session:
    """Makes random requests to one server. Each step yields requests with the comparable parts of their responses."""

    def __init__(self, endpoint, bucket, seed):
        self.endpoint, self.bucket, self.random = endpoint, bucket, random.Random(seed)

    def run(self, count):
        steps = [self.put, self.get, self.list, self.copy, self.delete, self.tag, self.multipart]
        for step in self.random.choices(steps, [12, 16, 8, 3, 3, 3, 1], k=count):
            yield from step(self.random.choice(KEYS))

    def some(self, choices, most):
        names = self.random.sample(sorted(choices), self.random.randint(0, most))
        return {name: self.random.choice(choices[name]) for name in names}

    def send(self, method, key, query=(), body=b"", headers=()):
        target = urllib.parse.quote(f"/{self.bucket}/{key}")
        target += "?" + urllib.parse.urlencode(query, quote_via=urllib.parse.quote) if query else ""
        md5 = {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode()} if body else {}
        self.last = response = self.endpoint.request(method, target, body, md5 | dict(headers))
        if response.status >= 300:
            outcome = response.code
        elif response.body.startswith((b"<?xml", b"<Tagging", b"<Versioning")):
            outcome = fields(ElementTree.fromstring(response.body))
        else:
            names = OBJECT_HEADERS if method in ("GET", "HEAD") else ["etag"]
            outcome = {name: response.headers[name] for name in names}, hashlib.md5(response.body).hexdigest()
        return (method, target, headers), (response.status, outcome)

    def put(self, key):
        conditions = {"if-none-match": ["*"], "content-md5": ["A" * 22 + "=="]}
        yield self.send("HEAD", key)
        # This MinIO release ignores If-Match for a missing key, where S3 answers 404.
        if self.last.status == 200:
            conditions["if-match"] = ETAGS
        yield self.send("PUT", key, (), self.random.choice(BODIES), self.some(STORED, 3) | self.some(conditions, 1))

    def get(self, key):
        query = self.some({"response-content-type": ["x/y"]}, 1)
        yield self.send(self.random.choice(["GET", "HEAD"]), key, query, headers=self.some(CONDITIONS, 1))
        yield self.send("GET", key, query, headers=self.some(RANGES, 1))

    def list(self, _):
        query = self.some({"prefix": ["a", "a/", "a/c", "é", "no"], "delimiter": ["/"]}, 2)
        query |= {"max-keys": self.random.choice([1, 3, 1000])}
        after = {} if "prefix" in query else self.some({"start-after": ["a.txt", "b"]}, 1)
        yield self.send("GET", "", query)
        yield self.send("GET", "", query | after | {"list-type": 2})

    def copy(self, key):
        source = urllib.parse.quote(f"{self.bucket}/{self.random.choice([it for it in KEYS if it != key])}")
        options = self.some({"x-amz-metadata-directive": ["REPLACE"], "x-amz-copy-source-if-match": ETAGS}, 2)
        yield self.send("PUT", key, headers={"x-amz-copy-source": source} | options | self.some(STORED, 2))

    def delete(self, key):
        yield self.send("DELETE", key)
        objects = "".join(f"<Object><Key>{it}</Key></Object>" for it in [self.random.choice(KEYS[:-1]), "missing"])
        yield self.send("POST", "", {"delete": ""}, f"<Delete>{objects}</Delete>".encode())

    def tag(self, key):
        body = b"<Tagging><TagSet><Tag><Key>k</Key><Value>v w</Value></Tag></TagSet></Tagging>"
        method, body = self.random.choice([("PUT", body), ("DELETE", b"")])
        yield self.send(method, key, {"tagging": ""}, body)
        yield self.send("GET", key, {"tagging": ""})

    def multipart(self, key):
        yield self.send("POST", key, {"uploads": ""}, headers=self.some(STORED, 2))
        upload, etags = {"uploadId": ElementTree.fromstring(self.last.body).findtext("{*}UploadId")}, {3: ETAGS[0]}
        for number, body in [(1, self.random.choice([b"small", bytes(5 * MIB)])), (2, b"end")]:
            yield self.send("PUT", key, upload | {"partNumber": number}, body)
            etags[number] = self.last.headers["etag"]
        yield self.send("GET", key, upload | {"max-parts": 10})
        numbers = self.random.choice([[1, 2], [1, 2], [2], [2, 1], [3]])
        parts = "".join(f"<Part><PartNumber>{n}</PartNumber><ETag>{etags[n]}</ETag></Part>" for n in numbers)
        yield self.send("POST", key, upload, f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())
        if self.last.status != 200:
            yield self.send("DELETE", key, upload)
        yield self.send("GET", key, upload)


@pytest.mark.full
@pytest.mark.minio
@pytest.mark.parametrize("seed", range(rounds(3)))
def test_responses_match_minio(gateway, bucket, minio_server, seed):
    reference = Bucket(minio_server)
    ours = Session(gateway, "data", seed).run(200)
    theirs = Session(Endpoint(minio_server.port, ACCESS_KEY, SECRET_KEY), reference.name, seed).run(200)
    for (request, actual), (_, expected) in zip(ours, theirs, strict=True):
        assert actual == expected, request
    assert bucket.contents() == reference.contents()
