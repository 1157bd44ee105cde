"""An HTTP proxy in front of an S3 server. It logs requests, and refuses or holds the ones that a test selects.

Requests are selected by S3 operation name (one or a tuple), by a glob pattern for the key, and by a predicate:

    proxy.refuse("PutObject", "out/*", status=503, code="SlowDown", times=2)
    with proxy.hold("CopyObject", "*/part-3") as held:
        ...
        held.wait()
    assert proxy.requests("GetObject") == []

Headers pass through unchanged, so signatures stay valid. Bodies are buffered in memory.

A worker sends a late GET a second time. Unless a test sets `serves_hedges`, the proxy neither logs nor answers that
copy, so that a held request stays held and a busy machine does not change the counts.
"""

import contextlib
import fnmatch
import http.client
import http.server
import math
import socket
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

from conftest import eventually

HOP_HEADERS = {"connection", "content-length", "expect", "transfer-encoding"}


class Request:
    """A path-style S3 request. `status` is None until the response is sent."""

    def __init__(self, method, target, headers, body):
        path, _, query = target.partition("?")
        self.method = method
        self.headers = headers
        self.bucket, _, self.key = urllib.parse.unquote(path)[1:].partition("/")
        self.query = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        self.operation = self._operation()
        # The keys that a pattern is matched against.
        self.keys = [self.key or self.query.get("prefix", "")]
        if self.operation == "DeleteObjects":
            self.keys = [key.text for key in ElementTree.fromstring(body).iterfind(".//{*}Key")]
        self.request_bytes = len(body)
        self.response_bytes = 0
        self.status = None

    def _operation(self):
        is_copy = "x-amz-copy-source" in self.headers
        if "uploadId" in self.query:
            return {
                "PUT": "UploadPartCopy" if is_copy else "UploadPart",
                "POST": "CompleteMultipartUpload",
                "DELETE": "AbortMultipartUpload",
                "GET": "ListParts",
            }[self.method]
        if "uploads" in self.query:
            return "CreateMultipartUpload" if self.method == "POST" else "ListMultipartUploads"
        if "delete" in self.query:
            return "DeleteObjects"
        if "tagging" in self.query:
            return self.method.capitalize() + "ObjectTagging"
        if is_copy:
            return "CopyObject"
        if self.method == "GET" and not self.key:
            return "ListObjects"
        return self.method.capitalize() + ("Object" if self.key else "Bucket")

    def matches(self, operation, key, where):
        operations = (operation,) if isinstance(operation, str) else operation
        return (
            (operations is None or self.operation in operations)
            and (key is None or any(fnmatch.fnmatchcase(own, key) for own in self.keys))
            and (where is None or where(self))
        )

    def __repr__(self):
        return f"<{self.operation} {' '.join(self.keys[:3])}: {self.status}>"


class Rule:
    """Applies to `times` matching requests after the first `skip`, until it is released or its `with` block ends."""

    def __init__(self, selector, response, *, times=math.inf, skip=0, after=False):
        self.selector = selector
        self.response = response
        self.times = times
        self.skip = skip
        self.after = after
        self.requests = []
        self.released = threading.Event()

    def wait(self, count=1):
        """Waits until the rule has caught `count` requests, and returns them."""
        eventually(lambda: len(self.requests) >= count, 60, f"{count} requests matching {self.selector}")
        return list(self.requests)

    def release(self):
        """Ends the rule. Held requests continue."""
        self.released.set()

    def discard(self):
        """Ends the rule. Held requests fail with 503 instead of continuing."""
        self.response = error_response(503, "ServiceUnavailable")
        self.released.set()

    def catches(self, request):
        if self.released.is_set() or len(self.requests) >= self.times or not request.matches(*self.selector):
            return False
        if self.skip:
            self.skip -= 1
            return False
        self.requests.append(request)
        return True

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.release()


class Proxy(http.server.ThreadingHTTPServer):
    """Listens at `endpoint` inside a `with` block."""

    request_queue_size = 1024

    def __init__(self, upstream_port):
        super().__init__(("127.0.0.1", 0), Handler)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.serves_hedges = False
        self.in_flight = 0
        self.max_in_flight = 0
        self._upstream_port = upstream_port
        self._lock = threading.Lock()
        self._log = []
        self._rules = []

    def requests(self, operation=None, key=None, where=None):
        """Returns the matching requests since the last `clear`, in order of arrival."""
        with self._lock:
            return [request for request in self._log if request.matches(operation, key, where)]

    def clear(self):
        """Resets the log and `max_in_flight`. Rules stay in force."""
        with self._lock:
            self._log.clear()
            self.max_in_flight = self.in_flight

    def refuse(self, operation=None, key=None, where=None, *, status=403, code="AccessDenied", **options):
        """Responds with an S3 error. With `after=True` the server carries out the request first."""
        return self._add(Rule((operation, key, where), error_response(status, code), **options))

    def respond(self, operation=None, key=None, where=None, *, status=200, headers=(), body=b"", **options):
        """Responds with the given status, headers and body."""
        return self._add(Rule((operation, key, where), (status, list(dict(headers).items()), body), **options))

    def compute(self, operation, respond):
        """Responds with the status, headers and body that `respond` returns for the request."""
        return self._add(Rule((operation, None, None), respond))

    def hold(self, operation=None, key=None, where=None, **options):
        """Holds requests until the rule is released. With `after=True` it holds the server's responses instead."""
        return self._add(Rule((operation, key, where), None, **options))

    def in_one_round_trip(self, operations, work):
        """Returns the result of `work`, which must send exactly these requests, all before the first response."""
        self.clear()
        with ThreadPoolExecutor(1) as pool, self.hold(after=True) as held:
            running = pool.submit(work)
            held.wait(len(operations))
        assert sorted(request.operation for request in self.requests()) == sorted(operations), self.requests()
        return running.result()

    def exchange(self, method, target, headers, body):
        """Returns the status, headers and body of the response to one request."""
        request = Request(method, target, headers, body)
        with self._lock:
            self._log.append(request)
            self.in_flight += 1
            self.max_in_flight = max(self.max_in_flight, self.in_flight)
        try:
            response = self._apply_rules(request, after=False)
            if response is None:
                forwarded = self._forward(method, target, headers, body)
                response = self._apply_rules(request, after=True) or forwarded
            request.status, request.response_bytes = response[0], len(response[2])
            return response
        finally:
            with self._lock:
                self.in_flight -= 1

    def _add(self, rule):
        with self._lock:
            self._rules.append(rule)
        return rule

    def _apply_rules(self, request, after):
        with self._lock:
            rule = next((rule for rule in self._rules if rule.after == after and rule.catches(request)), None)
        if rule is None:
            return None
        if rule.response is None:
            rule.released.wait()
        return rule.response(request) if callable(rule.response) else rule.response

    def _forward(self, method, target, headers, body):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._upstream_port)) as upstream:
            upstream.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
            for name, value in headers.items():
                if name.lower() not in HOP_HEADERS:
                    upstream.putheader(name, value)
            if body or "content-length" in headers:
                upstream.putheader("Content-Length", len(body))
            upstream.endheaders(body)
            response = upstream.getresponse()
            return response.status, response.getheaders(), response.read()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_):
        for rule in self._rules:
            rule.discard()
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        # Tests kill clients in the middle of requests.
        with contextlib.suppress(ConnectionError):
            self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            super().handle()

    def relay(self):
        if self.headers.get("amz-sdk-request") == "attempt=2" and not self.server.serves_hedges:
            # The worker closes the connection when the first request is answered or times out.
            self.rfile.read()
            self.close_connection = True
            return
        status, headers, body = self.server.exchange(self.command, self.path, self.headers, self.read_body())
        is_head = self.command == "HEAD"
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in HOP_HEADERS or (is_head and name.lower() == "content-length"):
                self.send_header(name, value)
        if not is_head:
            self.send_header("Content-Length", len(body))
        self.end_headers()
        if not is_head:
            self.send_body(body)

    do_DELETE = do_GET = do_HEAD = do_POST = do_PUT = relay

    def send_body(self, body):
        self.wfile.write(body)

    def read_body(self):
        if self.headers.get("transfer-encoding") != "chunked":
            return self.read_exactly(int(self.headers.get("content-length", 0)))
        chunks = []
        while size := int(self.rfile.readline() or b"0", 16):
            chunks.append(self.read_exactly(size + 2)[:-2])
        self.read_exactly(2)
        return b"".join(chunks)

    def read_exactly(self, size):
        data = self.rfile.read(size)
        if len(data) < size:
            raise ConnectionAbortedError("the client closed the connection in the middle of a request body")
        return data


def error_response(status: int, code: str) -> tuple[int, list[tuple[str, str]], bytes]:
    body = f"<Error><Code>{code}</Code><Message>{code} (injected by the test)</Message></Error>"
    return status, [("Content-Type", "application/xml")], body.encode()
