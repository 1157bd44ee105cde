"""Mocks of S3, COS, GCS and OSS. Each checks signatures, and refuses requests that its service does not implement."""

import base64
import dataclasses
import datetime
import functools
import json

import crcmod
import crcmod.predefined

from clouds.bucket import MockBucket, document, element, require
from clouds.signatures import Signature, cos_signature

# The ids of the keys that need no session token.
PERMANENT_KEYS = {"user", "rotated"}
crc32c = functools.lru_cache(4)(crcmod.predefined.mkCrcFun("crc-32c"))
crc64 = functools.lru_cache(4)(crcmod.mkCrcFun(0x142F0E1EBA9EA3693, initCrc=0, xorOut=2**64 - 1))


def flags(name, properties):
    return [word for key, value in properties.items() for word in (name, f"{key}={value}")]


class Vendor(MockBucket):
    """Records the ids of accepted keys in `callers`, and refuses those in `expired`."""

    def __init__(self):
        super().__init__()
        self.callers = set()
        self.expired = set()

    def create_arguments(self, name, with_key=True):
        """Returns the command that mounts this bucket."""
        return ["ns", "create", name, self.uri, *self.flags(with_key)]

    def flags(self, with_key=True):
        key = dict(zip(self.key_properties, ["user", "secret-user"], strict=True))
        return flags("--attribute", self.attributes()) + flags("--secret", key if with_key else {})

    def authenticate(self, request, target, is_valid):
        signature = Signature(request.method, target, request.headers, self.prefix)
        token = None if signature.key_id in PERMANENT_KEYS else f"token-{signature.key_id}"
        require(signature.region == self.region, 400, "AuthorizationHeaderMalformed")
        require(abs(signature.time - self.now()) < datetime.timedelta(minutes=15), 403, "RequestTimeTooSkewed")
        require(is_valid(signature), 403, "SignatureDoesNotMatch")
        require(request.headers[f"{self.prefix}security-token"] == token, 403, "InvalidToken")
        require(signature.key_id not in self.expired, 400, "ExpiredToken")
        self.callers.add(signature.key_id)


def refuse_s3_headers(request):
    require(not any(name.startswith("x-amz-") for name in request.headers), 400, "InvalidArgument")
    has_etag_condition = "if-match" in request.headers or "if-none-match" in request.headers
    require(request.method in ("GET", "HEAD") or not has_etag_condition, 400, "InvalidArgument")


class S3(Vendor):
    uri = "s3://bucket/"
    prefix = "x-amz-"
    region = "us-east-1"
    key_properties = ("s3a.accessKeyId", "s3a.secretKey")

    def attributes(self):
        return {"fs.s3a.endpoint": self.endpoint}

    def check(self, request, target, body):
        self.authenticate(request, target, Signature.is_valid_for_aws)


class Cos(Vendor):
    """Has the strict signature rules `host` and `x-cos-*`. Clients reach it as their HTTP proxy."""

    uri = "cosn://bucket-1250000000/"
    prefix = "x-cos-"
    key_properties = ("fs.cosn.userinfo.secretId", "fs.cosn.userinfo.secretKey")

    def attributes(self):
        proxy = {"fs.cosn.http.proxy.ip": "127.0.0.1", "fs.cosn.http.proxy.port": self.endpoint.rpartition(":")[2]}
        return {"fs.cosn.bucket.endpoint_suffix": "http://cos.test"} | proxy

    def exchange(self, method, target, headers, body):
        return super().exchange(method, target.replace("http://bucket-1250000000.cos.test", "/bucket"), headers, body)

    def check(self, request, target, body):
        fields = dict(field.split("=") for field in request.headers["authorization"].split("&"))
        required = {"host", *(name for name in request.headers if name.startswith(self.prefix))}
        require(required <= set(fields["q-header-list"].split(";")), 403, "AccessDenied")
        require(fields["q-signature"] == cos_signature(request, fields), 403, "SignatureDoesNotMatch")
        refuse_s3_headers(request)
        is_exclusive = request.headers["x-cos-forbid-overwrite"] == "true"
        require(not (is_exclusive and request.key in self.objects), 409, "FileAlreadyExists")

    def version_headers(self, found):
        return {"etag": found.etag, "x-cos-hash-crc64ecma": crc64(found.data)}


class Gcs(Vendor):
    uri = "gs://bucket/"
    prefix = "x-goog-"
    region = "auto"
    key_properties = ("fs.gcs.accessKeyId", "fs.gcs.secretAccessKey")
    # A set of names if the bucket has a hierarchical namespace.
    folders = None

    def attributes(self):
        return {"fs.gs.storage.root.url": self.endpoint}

    def check(self, request, target, body):
        kind, _, token = request.headers["authorization"].partition(" ")
        if kind == "Bearer":
            require(token not in self.expired, 401, "AuthenticationRequired")
            self.callers.add(token)
        else:
            self.authenticate(request, target, Signature.is_valid_for_gcs)
        refuse_s3_headers(request)
        require(not {"tagging", "delete"} & request.query.keys(), 400, "InvalidArgument")
        require(request.headers["x-goog-hash"] in (None, self._hash(body)), 400, "BadDigest")
        generation = request.headers["x-goog-if-generation-match"]
        if {"uploads", "uploadId"} & request.query.keys():
            require(generation is None and "x-goog-copy-source" not in request.headers, 400, "NotImplemented")
        found = self.objects.get(request.key)
        require(found or request.bucket == "storage" or request.operation != "DeleteObject", 404, "NoSuchKey")
        require(generation in (None, str(found.generation if found else 0)), 412, "PreconditionFailed")

    def serve(self, request, body):
        if request.bucket != "storage":
            return super().serve(request, body)
        require(self.folders is not None, 409, "conflict")
        if request.method == "GET":
            items = [{"name": name} for name in sorted(self.folders) if name.startswith(request.query["prefix"])]
            return 200, {}, json.dumps({"items": items}).encode()
        folder = request.key.removeprefix("v1/b/bucket/folders/")
        require([it for it in [*self.folders, *self.objects] if it.startswith(folder)] == [folder], 409, "conflict")
        self.folders.remove(folder)
        return 204, {}, b""

    def version_headers(self, found):
        return {"etag": found.etag, "x-goog-generation": found.generation, "x-goog-hash": self._hash(found.data)}

    def _hash(self, data):
        return "crc32c=" + base64.b64encode(crc32c(data).to_bytes(4)).decode()


class Oss(Vendor):
    """OSS needs the bucket in the host name, so clients reach the mock as their HTTP proxy."""

    uri = "oss://bucket/"
    prefix = "x-oss-"
    region = "cn-test"
    key_properties = ("fs.oss.accessKeyId", "fs.oss.accessKeySecret")
    locked = frozenset()

    def attributes(self):
        proxy = {"fs.oss.proxy.host": "127.0.0.1", "fs.oss.proxy.port": self.server_port}
        return {"fs.oss.endpoint": "http://oss.test", "fs.oss.region": self.region} | proxy

    def exchange(self, method, target, headers, body):
        return super().exchange(method, target.replace("http://bucket.oss.test", "/bucket"), headers, body)

    def check(self, request, target, body):
        self.authenticate(request, target, Signature.is_valid_for_oss)
        refuse_s3_headers(request)
        require("range" not in request.headers or "x-oss-range-behavior" in request.headers, 400, "InvalidArgument")
        is_exclusive = request.headers["x-oss-forbid-overwrite"] == "true"
        require(not (is_exclusive and request.key in self.objects), 409, "FileAlreadyExists")
        require(request.method != "DELETE" or request.key not in self.locked, 409, "FileImmutable")

    def serve(self, request, body):
        if request.operation != "DeleteObjects":
            return super().serve(request, body)
        deleted = set(request.keys) - self.locked
        for key in deleted:
            self.objects.pop(key, None)
        if b"<Quiet>true" in body:
            return 200, {}, b""
        return document("DeleteResult", *(element("Deleted", Key=key) for key in deleted))

    def link(self, key, target):
        self.put(key, target.encode(), {"x-oss-object-type": "Symlink"}).listed["Type"] = "Symlink"

    def _read(self, request, found):
        if found.listed.get("Type") == "Symlink":
            target = self._find(found.data.decode(), None)
            found = dataclasses.replace(target, metadata=found.metadata, time=max(found.time, target.time))
        return super()._read(request, found)

    def md5(self, data):
        return super().md5(data).upper()

    def version_headers(self, found):
        return {"etag": found.etag, "x-oss-hash-crc64ecma": crc64(found.data)}
