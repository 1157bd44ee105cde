"""A proxy before MinIO whose quirks can rewrite, delay, refuse or drop each request."""

import functools
import json
import select
import threading
import urllib.parse
from collections.abc import Callable
from email.message import Message

from stores.proxy import Handler, Proxy, Request, Rule
from stores.quirks import Response
from stores.s3 import Bucket

# Passes the request on, with any changes to its query or headers.
Send = Callable[[], Response]
Layer = Callable[[Request, Send], Response]
Selection = str | tuple[str, ...] | None


class QuirkyStore(Proxy):
    """Serves `bucket`. A request passes the rules of `Proxy`, and then the layers in the order of their addition.

    A changed request has no valid signature, so the bucket is public and every request reaches it unsigned.
    """

    def __init__(self, bucket: Bucket) -> None:
        super().__init__(bucket.server.port)
        self.RequestHandlerClass = QuirkyHandler
        self.serves_hedges = True
        self.bucket = bucket
        # The state of the request that this thread serves.
        self.current = threading.local()
        # The target and the body's length of each response that its client has not cut short.
        self.deliveries: list[tuple[str, int]] = []
        self._layers: list[tuple[Rule, Layer]] = []
        resources = [f"arn:aws:s3:::{bucket.name}", f"arn:aws:s3:::{bucket.name}/*"]
        statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": resources}
        policy = {"Version": "2012-10-17", "Statement": [statement]}
        bucket.client.put_bucket_policy(Bucket=bucket.name, Policy=json.dumps(policy))

    def add_layer(self, operation: Selection, layer: Layer, where: Callable[[Request], bool] | None = None) -> Rule:
        """Passes the matching requests through `layer`. The returned rule records them."""
        rule = Rule((operation, None, where), None)
        self._layers.append((rule, layer))
        return rule

    def wait(self, seconds: float) -> None:
        """Delays the current request. Abandons it if the client closes the connection meanwhile, as nginx does."""
        poll = select.poll()
        poll.register(self.current.connection, select.POLLRDHUP)
        if poll.poll(max(seconds, 0) * 1000):
            raise ConnectionAbortedError("the client has cancelled the request")

    def delay_body(self, seconds: float) -> None:
        """Puts a pause between the headers and the body of the current response."""
        self.current.body_delay += seconds

    def sent_bytes(self, prefix: str) -> int:
        return sum(request.request_bytes for request in self.requests(key=f"{prefix}*"))

    def received_bytes(self, prefix: str) -> int:
        return sum(length for target, length in self.deliveries if target.startswith(f"/{self.bucket.name}/{prefix}"))

    def _forward(self, method: str, target: str, headers: Message, body: bytes) -> Response:
        request = Request(method, target, headers, body)
        path = target.partition("?")[0]
        forward = super()._forward

        def send(first_layer: int) -> Response:
            for index, (rule, layer) in enumerate(self._layers[first_layer:], first_layer):
                with self._lock:
                    is_caught = rule.catches(request)
                if is_caught:
                    return layer(request, functools.partial(send, index + 1))
            for name in ("authorization", "x-amz-content-sha256"):
                del headers[name]
            query = urllib.parse.urlencode(request.query, quote_via=urllib.parse.quote)
            response: Response = forward(method, f"{path}?{query}", headers, body)
            return response

        return send(0)


class QuirkyHandler(Handler):
    server: QuirkyStore

    def handle_one_request(self) -> None:
        self.server.current.connection = self.connection
        self.server.current.body_delay = 0
        super().handle_one_request()

    def send_body(self, body: bytes) -> None:
        if self.server.current.body_delay:
            self.server.wait(self.server.current.body_delay)
        super().send_body(body)
        # A busy machine makes a mount send a read twice. Those reads have a budget of their own.
        if self.headers["amz-sdk-request"] != "attempt=2":
            self.server.deliveries.append((urllib.parse.unquote(self.path), len(body)))
