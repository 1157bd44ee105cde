"""A mock of one container in an account with a hierarchical namespace, which Azurite lacks. It checks no signatures."""

import dataclasses
import threading
import urllib.parse
import uuid
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from stores.azure import ACCOUNT
from stores.proxy import Proxy

URI = f"abfs://lake@{ACCOUNT}.dfs.core.windows.net"
MODIFIED = "Mon, 05 Jan 2026 00:00:00 GMT"
DIRECTORY_HEADERS = {"x-ms-resource-type": "directory", "x-ms-meta-hdi_isfolder": "true"}


@dataclasses.dataclass
class Entry:
    data: bytes = b""
    headers: dict = dataclasses.field(default_factory=dict)
    etag: str = dataclasses.field(default_factory=lambda: f"0x{uuid.uuid4().hex[:15]}")

    @property
    def is_directory(self):
        return self.headers == DIRECTORY_HEADERS

    def version(self):
        return {"etag": f'"{self.etag}"', "last-modified": MODIFIED}


class RefusedError(Exception):
    pass


def require(condition, status, code):
    if not condition:
        raise RefusedError(status, code)


def path_of(url):
    return urllib.parse.unquote(urllib.parse.urlsplit(url).path).partition("/lake/")[2]


def slice_of(header):
    first, last = map(int, header.removeprefix("bytes=").split("-"))
    return slice(first, last + 1)


class DataLake(Proxy):
    def __init__(self):
        super().__init__(upstream_port=None)
        self.entries = {}
        self.page_size = 5000
        self._blocks = {}
        self._state_lock = threading.Lock()

    def create(self, path, entry):
        if parent := path.rpartition("/")[0]:
            self.create(parent, self.entries.get(parent) or Entry(headers=DIRECTORY_HEADERS))
            require(self.entries[parent].is_directory, 409, "PathConflict")
        self.entries[path] = entry

    def contents(self):
        return {path: entry.data for path, entry in self.entries.items() if not entry.is_directory}

    def _forward(self, method, target, headers, body):
        query = dict(urllib.parse.parse_qsl(target.partition("?")[2]))
        try:
            with self._state_lock:
                status, fields, content = self._serve(method, path_of(target), query, headers, body)
        except RefusedError as error:
            status, code = error.args
            return status, [("x-ms-error-code", code)], b'{"error": {}}'
        return status, list(fields.items()), content

    def _serve(self, method, path, query, headers, body):
        if query.get("restype") == "account":
            return 200, {"x-ms-is-hns-enabled": "true"}, b""
        if query.get("action") == "getAccessControl":
            return 200, {"x-ms-permissions": "rwxr-x---"}, b""
        if query.get("comp") == "list":
            return 200, {}, self._list(query).encode("utf-8-sig")
        require(path and not path.endswith("/"), 400, "InvalidUri")
        require(query.get("comp") != "tags", 400, "FeatureNotYetSupportedForHierarchicalNamespaceAccounts")
        entry = self.entries.get(path)
        require(entry or method == "PUT", 404, "BlobNotFound")
        require(not (entry and headers["if-none-match"]), 409, "PathAlreadyExists")
        require(headers["if-match"] in (None, entry and entry.version()["etag"]), 412, "ConditionNotMet")
        if method == "PUT":
            return 201, self._put(path, query, headers, body), b""
        if method == "DELETE":
            require(self._tree(path) == [path], 409, "DirectoryIsNotEmpty")
            del self.entries[path]
            return 202, {}, b""
        fields = entry.headers | entry.version() | {"content-length": len(entry.data)}
        if method == "HEAD":
            return 200, fields, b""
        wanted = slice_of(headers["range"])
        data = entry.data[wanted]
        require(data, 416, "InvalidRange")
        fields["content-range"] = f"bytes {wanted.start}-{wanted.start + len(data) - 1}/{len(entry.data)}"
        return 206, fields, data

    def _put(self, path, query, headers, body):
        if "x-ms-rename-source" in headers:
            self._rename(path_of(headers["x-ms-rename-source"]), path)
            return {}
        names = [name for name in headers if name.startswith(("x-ms-meta-", "x-ms-blob-c"))]
        entry = Entry(body, {name.removeprefix("x-ms-blob-"): headers[name] for name in names})
        if "x-ms-copy-source" in headers:
            source = self.entries.get(path_of(headers["x-ms-copy-source"]))
            require(source, 404, "CannotVerifyCopySource")
            require(headers["x-ms-source-if-match"] == source.version()["etag"], 412, "SourceConditionNotMet")
            wanted = headers["x-ms-source-range"]
            entry = Entry(source.data[slice_of(wanted)] if wanted else source.data, source.headers)
        if query.get("comp") == "block":
            self._blocks[query["blockid"]] = entry.data
            return {}
        if query.get("comp") == "blocklist":
            entry.data = b"".join(self._blocks.pop(block.text) for block in ElementTree.fromstring(body))
        if query.get("resource") == "directory":
            entry.headers = DIRECTORY_HEADERS
        self.create(path, entry)
        return entry.version() | {"x-ms-copy-status": "success"}

    def _rename(self, source, target):
        require(source in self.entries, 404, "SourcePathNotFound")
        parent = target.rpartition("/")[0]
        require(not parent or parent in self.entries, 404, "RenameDestinationParentPathNotFound")
        for path in self._tree(source):
            self.entries[target + path.removeprefix(source)] = self.entries.pop(path)

    def _tree(self, top):
        return [path for path in self.entries if f"{path}/".startswith(f"{top}/")]

    def _list(self, query):
        """Sorts the slash lowest, so the directory `a` precedes `a.csv`."""
        prefix = query.get("prefix", "")
        start = query.get("marker", query.get("startFrom", "")).split("/")
        paths = [path for path in self.entries if path.startswith(prefix) and path.split("/") >= start]
        if "delimiter" in query:
            require("/" not in query.get("startFrom", "").removeprefix(prefix), 400, "InvalidQueryParameterValue")
            paths = [path for path in paths if "/" not in path.removeprefix(prefix)]
        paths.sort(key=lambda path: path.split("/"))
        count = min(int(query["maxresults"]), self.page_size)
        elements = "".join(self._element(path, "delimiter" in query) for path in paths[:count])
        marker = escape(paths[count]) if len(paths) > count else ""
        return f"<EnumerationResults><Blobs>{elements}</Blobs><NextMarker>{marker}</NextMarker></EnumerationResults>"

    def _element(self, path, is_level):
        entry = self.entries[path]
        properties = (
            f"<Properties><Last-Modified>{MODIFIED}</Last-Modified><Etag>{entry.etag}</Etag>"
            f"<ResourceType>{'directory' if entry.is_directory else 'file'}</ResourceType>"
            f"<Content-Length>{len(entry.data)}</Content-Length></Properties>"
        )
        if entry.is_directory and is_level:
            return f"<BlobPrefix><Name>{escape(path)}/</Name>{properties}</BlobPrefix>"
        return f"<Blob><Name>{escape(path)}</Name>{properties}</Blob>"
