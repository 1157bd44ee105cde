"""A store with the latency of a remote one, which logs when each GET was in flight."""

import dataclasses
import threading
import time
from collections.abc import Mapping

from stores.proxy import Proxy, Request

LATENCY_SECONDS = 0.02
# The headers that select the response to a GET.
SELECTORS = ("Range", "If-Match", "If-None-Match")

Response = tuple[int, list[tuple[str, str]], bytes]


@dataclasses.dataclass(frozen=True)
class Transfer:
    """A GET or a client's read, with times from `time.monotonic`."""

    key: str
    length: int
    start: float
    end: float

    def overlaps(self, other: "Transfer") -> bool:
        return self.start <= other.end and other.start <= self.end


class SlowStore(Proxy):
    """Repeats its response to a GET from memory, which saves most of a test's CPU time. Objects must not change."""

    def __init__(self, upstream_port: int) -> None:
        super().__init__(upstream_port)
        self.gets: list[Transfer] = []
        self._responses: dict[tuple[str | None, ...], Response] = {}

    def _forward(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        start = time.monotonic()
        request = Request(method, target, headers, body)
        is_get = request.operation == "GetObject"
        selection = (target, *map(headers.get, SELECTORS))
        response = self._responses.get(selection) if is_get else None
        response = response or super()._forward(method, target, headers, body)
        pause_until(start + LATENCY_SECONDS)
        if is_get:
            self._responses[selection] = response
            self.gets.append(Transfer(request.key, len(response[2]), start, time.monotonic()))
        return response


def pause_until(deadline: float) -> None:
    """Simulates work that takes time but no CPU."""
    threading.Event().wait(deadline - time.monotonic())
