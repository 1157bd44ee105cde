"""A stand-in for a metadata-accelerated COS bucket, which keeps its files in a local directory.

It follows what Tencent's SDKs and tools expect of such a bucket: real directories, listings of one level only, and a
rename request. Where they do not tell, it is strict: a rename needs an existing parent and never replaces its target.
Clients reach it as their HTTP proxy. It does not check signatures.
"""

import email.utils
import hashlib
import http.server
import threading
import urllib.parse
import uuid
from datetime import UTC, datetime
from xml.sax.saxutils import escape

from stores.proxy import Handler


class Refusal(Exception):
    """Takes an HTTP status and a COS error code."""


class AcceleratedBucket(http.server.ThreadingHTTPServer):
    """Listens inside a `with` block. `log` holds the method, key and query parameter names of each request."""

    request_queue_size = 1024

    def __init__(self, root):
        super().__init__(("127.0.0.1", 0), Handler)
        self.root = root
        self.allows_head_bucket = True
        # The status and code for a rename whose target exists.
        self.rename_conflict = (409, "FileAlreadyExists")
        self.log = []
        self._lock = threading.Lock()
        self._uploads = {}
        # Headers of the last write, by inode number.
        self._metadata = {}

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def exchange(self, method, target, headers, body):
        url = urllib.parse.urlsplit(target)
        key, query = urllib.parse.unquote(url.path)[1:], dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        with self._lock:
            self.log.append((method, key, set(query)))
            try:
                if key:
                    status, response_headers, body = self._object_request(method, key, query, headers, body)
                else:
                    status, response_headers, body = self._bucket_request(method, query)
            except Refusal as refusal:
                status, code = refusal.args
                response_headers, body = {}, document("Error", Code=code, Message=code)
        return status, list(response_headers.items()), body

    def _bucket_request(self, method, query):
        if method == "GET":
            return 200, {}, self._list(query.get("prefix", ""), query.get("marker", ""), int(query["max-keys"]))
        if method == "HEAD" and self.allows_head_bucket:
            return 200, {"x-cos-bucket-arch": "OFS", "Content-Length": 0}, b""
        raise Refusal(403, "AccessDenied")

    def _object_request(self, method, key, query, headers, body):
        path = self.root / key
        if method in ("GET", "HEAD"):
            return self._get(path, headers)
        if "uploads" in query:
            self._uploads[upload := uuid.uuid4().hex] = (headers, {})
            return 200, {}, document("InitiateMultipartUploadResult", UploadId=upload)
        if "uploadId" in query:
            return self._upload_request(method, path, query, headers, body)
        if method == "DELETE":
            if path.is_dir() and any(path.iterdir()):
                raise Refusal(409, "DirectoryNotEmpty")
            path.rmdir() if path.is_dir() else existing(path).unlink()
            return 204, {}, b""
        if "rename" in query:
            source = existing(self.root / urllib.parse.unquote(headers["x-cos-rename-source"])[1:])
            if path.exists():
                raise Refusal(*self.rename_conflict)
            source.rename(existing(path.parent) / path.name)
        elif key.endswith("/"):
            path.mkdir(parents=True, exist_ok=True)
        elif source := self._copy_source(headers):
            self._store(path, source.read_bytes(), headers, self._metadata.get(source.stat().st_ino, {}))
            return 200, {}, document("CopyObjectResult", ETag=etag(path))
        else:
            self._store(path, body, headers, headers)
        return 200, {"ETag": etag(path)}, b""

    def _upload_request(self, method, path, query, headers, body):
        if query["uploadId"] not in self._uploads:
            raise Refusal(404, "NoSuchUpload")
        metadata, parts = self._uploads[query["uploadId"]]
        if method == "PUT":
            if source := self._copy_source(headers):
                conditions = {name: headers.get(f"x-cos-copy-source-{name}") for name in ("if-match", "range")}
                _, _, body = self._get(source, {name: value for name, value in conditions.items() if value})
            parts[int(query["partNumber"])] = body
            tag = f'"{hashlib.md5(body).hexdigest()}"'
            return 200, {"ETag": tag}, document("CopyPartResult", ETag=tag) if source else b""
        if method == "POST":
            self._store(path, b"".join(parts[number] for number in sorted(parts)), headers, metadata)
        del self._uploads[query["uploadId"]]
        return 200, {}, document("CompleteMultipartUploadResult", ETag=etag(path)) if method == "POST" else b""

    def _copy_source(self, headers):
        source = headers.get("x-cos-copy-source")
        return source and existing(self.root / urllib.parse.unquote(source).lstrip("/").partition("/")[2])

    def _store(self, path, content, headers, metadata):
        if path.is_dir() or (path.exists() and "x-cos-forbid-overwrite" in headers):
            raise Refusal(409, "FileAlreadyExists")
        path.parent.mkdir(parents=True, exist_ok=True)
        staged = self.root.with_name(uuid.uuid4().hex)
        staged.write_bytes(content)
        kept = ("content-type", "x-cos-meta-")
        self._metadata[staged.stat().st_ino] = {k: v for k, v in metadata.items() if k.lower().startswith(kept)}
        staged.replace(path)

    def _get(self, path, request):
        status = existing(path).stat()
        length = status.st_size if path.is_file() else 0
        headers = {"ETag": etag(path), "Last-Modified": email.utils.formatdate(status.st_mtime, usegmt=True)}
        headers |= self._metadata.get(status.st_ino, {}) if path.is_file() else {"x-cos-file-mode-dir": "true"}
        if request.get("if-match", headers["ETag"]) != headers["ETag"]:
            raise Refusal(412, "PreconditionFailed")
        if "range" not in request:
            return 200, headers | {"Content-Length": length}, path.read_bytes() if length else b""
        start, end = map(int, request["range"].removeprefix("bytes=").split("-"))
        if start >= length:
            raise Refusal(416, "InvalidRange")
        end = min(end, length - 1)
        return 206, headers | {"Content-Range": f"bytes {start}-{end}/{length}"}, path.read_bytes()[start : end + 1]

    def _list(self, prefix, marker, limit):
        """Lists one level, with or without a delimiter."""
        directory = self.root / prefix
        children = directory.iterdir() if directory.is_dir() else []
        keys = [prefix + child.name + "/" * child.is_dir() for child in children]
        keys = sorted(key for key in [*keys, *[prefix] * directory.is_dir()] if key > marker)
        xml = f"<IsTruncated>{str(len(keys) > limit).lower()}</IsTruncated>"
        if len(keys) > limit:
            xml += f"<NextMarker>{escape(keys[limit - 1])}</NextMarker>"
        for key in keys[:limit]:
            path = self.root / key
            if path.is_dir() and key != prefix:
                xml += document("CommonPrefixes", Prefix=key).decode()
            else:
                time = datetime.fromtimestamp(path.stat().st_mtime, UTC).strftime("%Y-%m-%dT%H:%M:%S.000Z")
                size = path.stat().st_size if path.is_file() else 0
                xml += document("Contents", Key=key, Size=size, ETag=etag(path), LastModified=time).decode()
        return f"<ListBucketResult>{xml}</ListBucketResult>".encode()


def existing(path):
    if not path.exists():
        raise Refusal(404, "NoSuchKey")
    return path


def etag(path):
    status = path.stat()
    return f'"{status.st_ino:x}-{status.st_mtime_ns:x}-{status.st_size}"'


def document(root, **fields):
    content = "".join(f"<{name}>{escape(str(value))}</{name}>" for name, value in fields.items())
    return f"<{root}>{content}</{root}>".encode()
