"""A fault proxy with the habits of a server that keeps its keys in real directories, as observed on SeaweedFS 4.18."""

import urllib.parse

from stores.listings import Listed, render_entry
from stores.proxy import Proxy, Request, error_response


def by_name(key):
    return key.removesuffix("/").split("/")


def parents(key):
    return {key[: index + 1] for index, character in enumerate(key) if character == "/"}


class DirectoryProxy(Proxy):
    """Serves one bucket, and calls itself `server`.

    - Listings are sorted by `order`, and include the keys in `only_listed`.
    - A recursive listing ends early, without saying so, after several empty directories.
    - A directory answers HEAD, cannot be copied, and stays in `directories` until it is deleted.
    - A copy's condition on a multipart source fails.
    """

    def __init__(self, bucket, server):
        super().__init__(bucket.server.port)
        self.bucket = bucket
        self.server = server
        self.order = by_name
        self.only_listed = []
        self.directories = set()

    def _forward(self, method, target, headers, body):
        request = Request(method, target, headers, body)
        status, headers, body = self._answer(request) or super()._forward(method, target, headers, body)
        if request.operation == "HeadObject" and status == 404 and request.key in self.directories:
            status = 200
            headers = [("Content-Length", "0"), ("ETag", '"d41d8cd98f00b204e9800998ecf8427e-0"')]
        if request.operation.startswith("DeleteObject"):
            for directory in self.directories.intersection(request.keys):
                if not any(key != directory and key.startswith(directory) for key in self._entries()):
                    self.directories.discard(directory)
        return status, [*(it for it in headers if it[0].lower() != "server"), ("Server", self.server)], body

    def _answer(self, request):
        if request.operation == "ListObjects":
            return 200, [], self._list(request.query).encode()
        if request.headers.get("x-amz-copy-source", "").endswith("/"):
            return error_response(400, "InvalidArgument")
        if "-" in request.headers.get("x-amz-copy-source-if-match", ""):
            return error_response(412, "PreconditionFailed")
        return None

    def _entries(self):
        """Maps keys to objects, and the directories without a marker to None."""
        stored = self.bucket.client.list_objects_v2(Bucket=self.bucket.name).get("Contents", [])
        objects = [Listed(it["Key"], it["Size"], it["ETag"], it["LastModified"].isoformat()) for it in stored]
        objects += map(Listed, self.only_listed)
        self.directories.update(*(parents(it.key) for it in objects))
        return dict.fromkeys(self.directories) | {it.key: it for it in objects}

    def _list(self, query):
        prefix = query.get("prefix", "")
        limit = int(query["max-keys"])
        token = query.get("continuation-token")
        after = urllib.parse.unquote(token) if token else query.get("start-after")
        entries = {key: entry for key, entry in self._entries().items() if key.startswith(prefix)}
        occupied = set().union(*(parents(key) for key, entry in entries.items() if entry))
        found = {}
        empty_directories = 0
        for key in sorted(entries, key=self.order):
            if after and self.order(key) <= self.order(after):
                continue
            _, slash, rest = key.removeprefix(prefix).partition("/")
            if "delimiter" in query and slash:
                if not rest:
                    found[key] = key
            elif entries[key]:
                found[key] = entries[key]
            elif key not in occupied:
                empty_directories += 1
                if empty_directories > 2:
                    break
        keys = list(found)[:limit]
        parts = [render_entry(found[key]) for key in keys]
        if len(found) > limit:
            parts.append(f"<NextContinuationToken>{urllib.parse.quote(keys[-1])}</NextContinuationToken>")
        return f"<ListBucketResult><EncodingType>url</EncodingType>{''.join(parts)}</ListBucketResult>"
