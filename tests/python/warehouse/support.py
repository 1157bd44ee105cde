"""Stand-ins that need no JVM, and views of the cache. `cli` runs a goosefs command and returns its output."""

import contextlib
import http.server
import json
import threading
import urllib.parse

TOKEN = "issued-token"
SECRET = "client-secret-7f3a"
FOLLOW = ["--follow", "--latest", "1", "--pin", "--interval", "1s"]


class DeltaLog:
    """Writes a Delta table that is partitioned by day. `put` stores a file by its path in the table."""

    def __init__(self, put):
        self._put = put
        self._version = -1
        self._append([{"metaData": {"schemaString": '{"fields":[]}', "partitionColumns": ["day"]}}])

    def commit(self, *added, removed=()):
        """Adds and removes files that are named DAY/NAME."""
        for path in added:
            self._put(path, b"rows")
        additions = [{"add": {"path": path, "partitionValues": {"day": path.split("/")[0]}}} for path in added]
        self._append(additions + [{"remove": {"path": path}} for path in removed])

    def _append(self, actions):
        self._version += 1
        self._put(f"_delta_log/{self._version:020}.json", "\n".join(map(json.dumps, actions)).encode())


@contextlib.contextmanager
def secured_catalog(locations):
    """Yields the address of a REST catalog with OAuth, a prefix, and one table of `sales` on each page."""
    base = "/v1/main/namespaces/sales/tables"
    pages = {"/v1/config": {"overrides": {"prefix": "main"}}}
    page = base
    for name, location in locations.items():
        pages[f"{base}/{name}"] = {"metadata-location": f"{location}/v1.json", "metadata": {"location": location}}
        pages[page] = {"identifiers": [{"name": name}], "next-page-token": name}
        page = f"{base}?pageToken={name}"
    pages[page] = {"identifiers": []}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            # A request to a proxy has an absolute URL.
            target = self.path[self.path.index("/v1/") :]
            self.respond(self.headers["Authorization"] == f"Bearer {TOKEN}", pages[target])

        def do_POST(self):
            form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
            self.respond(form["client_secret"] == SECRET, {"access_token": TOKEN})

        def respond(self, is_allowed, document):
            self.send_response(200 if is_allowed else 401)
            self.end_headers()
            self.wfile.write(json.dumps(document if is_allowed else {}).encode())

    with serving(Handler) as port:
        yield f"http://127.0.0.1:{port}"


@contextlib.contextmanager
def serving(handler):
    """Yields the port of a server on loopback."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def partition_names(cli, *table):
    return json.loads(cli("table", "ls", *table, "--json"))["partitions"]


def cached_partitions(cli, *table):
    partitions = json.loads(cli("table", "stat", *table, "--json"))["partitions"]
    return [it["name"] for it in partitions if it["cachedBytes"] == it["bytes"] > 0]


def rules(cli):
    return json.loads(cli("table", "ls", "--json"))["followed"]


def is_pinned(cli, path):
    return path in cli("fs", "pin").splitlines()
