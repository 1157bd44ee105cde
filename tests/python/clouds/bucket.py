"""An in-memory bucket with the operations that S3, COS, GCS and OSS share. `vendors` adds their differences."""

import dataclasses
import datetime
import email.utils
import hashlib
import itertools
import threading
import urllib.parse
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from stores.proxy import Proxy, Request, error_response

CONTENT_HEADERS = ("cache-control", "content-disposition", "content-encoding", "content-language", "content-type")


class RefusalError(Exception):
    """Has a status and an error code."""


def require(condition, status, code):
    if not condition:
        raise RefusalError(status, code)


def element(name, *children, **fields):
    text = "".join(f"<{field}>{escape(str(value))}</{field}>" for field, value in fields.items())
    return f"<{name}>{text}{''.join(children)}</{name}>"


def document(name, *children, **fields):
    return 200, {}, element(name, *children, **fields).encode()


@dataclasses.dataclass
class Object:
    data: bytes
    metadata: dict
    etag: str
    time: datetime.datetime
    generation: int
    # Further elements of its entry in a listing.
    listed: dict = dataclasses.field(default_factory=dict)


class MockBucket(Proxy):
    prefix = ""

    def __init__(self):
        super().__init__(upstream_port=None)
        self.objects = {}
        self.uploads = {}
        self.skew = datetime.timedelta()
        self._numbers = itertools.count(1)
        self._state_lock = threading.Lock()

    def now(self):
        return datetime.datetime.now(datetime.UTC) + self.skew

    def put(self, key, data, metadata=(), etag_suffix=""):
        etag = f'"{self.md5(data)}{etag_suffix}"'
        self.objects[key] = Object(data, dict(metadata), etag, self.now(), next(self._numbers))
        return self.objects[key]

    def contents(self):
        return {key: found.data for key, found in self.objects.items() if not key.endswith("/")}

    def md5(self, data):
        return hashlib.md5(data).hexdigest()

    def check(self, request, target, body):
        """Raises RefusalError unless the request is authentic and its conditions hold."""
        raise NotImplementedError

    def in_order(self, keys, query):
        return sorted(keys)

    def version_headers(self, found):
        return {"etag": found.etag}

    def _forward(self, method, target, headers, body):
        request = Request(method, target, headers, body)
        try:
            with self._state_lock:
                self.check(request, target, body)
                status, fields, content = self.serve(request, body)
        except RefusalError as refusal:
            status, fields, content = error_response(*refusal.args)
        return status, [*dict(fields).items(), ("date", email.utils.format_datetime(self.now(), True))], content

    def serve(self, request, body):
        if "uploadId" in request.query:
            return self._continue_upload(request, body)
        match request.operation:
            case "ListObjects":
                return self._list(request.query)
            case "GetObject" | "HeadObject":
                return self._read(request, self._find(request.key, None))
            case "GetObjectTagging":
                self._find(request.key, None)
                return document("Tagging", element("TagSet"))
            case "PutObject" | "CopyObject" if source := self._source(request):
                replaces = request.headers[f"{self.prefix}metadata-directive"] == "REPLACE"
                copy = self.put(request.key, source.data, self._metadata(request) if replaces else source.metadata)
                return document("CopyObjectResult", ETag=copy.etag, LastModified=copy.time.isoformat())
            case "PutObject":
                return 200, self.version_headers(self.put(request.key, body, self._metadata(request))), b""
            case "DeleteObject":
                self.objects.pop(request.key, None)
                return 204, {}, b""
            case "DeleteObjects":
                for key in request.keys:
                    self.objects.pop(key, None)
                return document("DeleteResult")
            case "HeadBucket":
                return 200, {}, b""
            case "CreateMultipartUpload":
                upload_id = str(next(self._numbers))
                self.uploads[upload_id] = {"metadata": self._metadata(request)}
                return document("InitiateMultipartUploadResult", UploadId=upload_id)
        raise RefusalError(400, "NotImplemented")

    def _metadata(self, request):
        stored = (*CONTENT_HEADERS, "expires", f"{self.prefix}meta-")
        return {name: value for name, value in request.headers.items() if name.startswith(stored)}

    def _find(self, key, etag):
        require(key in self.objects, 404, "NoSuchKey")
        require(etag in (None, self.objects[key].etag), 412, "PreconditionFailed")
        return self.objects[key]

    def _source(self, request):
        source = request.headers[f"{self.prefix}copy-source"]
        etag = request.headers[f"{self.prefix}copy-source-if-match"]
        return source and self._find(urllib.parse.unquote(source).lstrip("/").partition("/")[2], etag)

    def _read(self, request, found):
        require(request.headers["if-match"] in (None, found.etag), 412, "PreconditionFailed")
        length = len(found.data)
        headers = found.metadata | self.version_headers(found)
        headers |= {"last-modified": email.utils.format_datetime(found.time, True), "content-length": length}
        if "range" not in request.headers:
            return 200, headers, b"" if request.method == "HEAD" else found.data
        span = byte_range(request.headers["range"])
        require(span.start < length, 416, "InvalidRange")
        headers["content-range"] = f"bytes {span.start}-{min(span.stop, length) - 1}/{length}"
        return 206, headers, found.data[span]

    def _continue_upload(self, request, body):
        upload_id = request.query["uploadId"]
        require(upload_id in self.uploads, 404, "NoSuchUpload")
        if request.method == "PUT":
            source = self._source(request)
            data = source.data[byte_range(request.headers[f"{self.prefix}copy-source-range"])] if source else body
            self.uploads[upload_id][request.query["partNumber"]] = data
            etag = f'"{self.md5(data)}"'
            return document("CopyPartResult", ETag=etag) if source else (200, {"etag": etag}, b"")
        upload = self.uploads.pop(upload_id)
        if request.method == "DELETE":
            return 204, {}, b""
        parts = [upload[number.text] for number in ElementTree.fromstring(body).iterfind(".//{*}PartNumber")]
        stored = self.put(request.key, b"".join(parts), upload["metadata"], f"-{len(parts)}")
        return document("CompleteMultipartUploadResult", ETag=stored.etag)

    def _list(self, query):
        prefix = query.get("prefix", "")
        after = (
            query.get("marker")
            or query.get("start-after")
            or bytes.fromhex(query.get("continuation-token", "")).decode()
        )
        entries = {}
        for key in self.in_order([key for key in self.objects if key.startswith(prefix)], query):
            found = self.objects[key]
            if "delimiter" in query and (end := key.find("/", len(prefix)) + 1):
                entries[key[:end]] = element("CommonPrefixes", Prefix=urllib.parse.quote(key[:end]))
            else:
                fields = {"Size": len(found.data), "ETag": found.etag, "LastModified": found.time.isoformat()}
                entries[key] = element("Contents", Key=urllib.parse.quote(key), **fields, **found.listed)
        names = [name for name in entries if name > after]
        page = names[: int(query["max-keys"])]
        fields = {"EncodingType": "url", "IsTruncated": str(page != names).lower()}
        if page != names and "list-type" in query:
            fields["NextContinuationToken"] = page[-1].encode().hex()
        elif page != names:
            fields["NextMarker"] = urllib.parse.quote(page[-1])
        return document("ListBucketResult", *(entries[name] for name in page), **fields)


def byte_range(text):
    first, last = text.removeprefix("bytes=").split("-")
    return slice(int(first), int(last) + 1)
