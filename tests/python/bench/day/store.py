"""The store's requests during one system's day, by operation and by price class."""

import collections
import dataclasses
import urllib.parse
from collections.abc import Iterable

from bench.harness import LoggedRequest, Traffic

# Dollars per 1,000 requests: the defaults of goosefs.master.savings.price.*. As in S3, a write costs as much as a
# listing, and a delete is free.
PRICES = {"GET": 0.0004, "HEAD": 0.0004, "LIST": 0.005, "PUT": 0.005, "POST": 0.005, "DELETE": 0}
OPERATIONS = [*PRICES, "COPY"]
LISTING_PARAMETERS = {"list-type", "prefix", "uploads", "uploadId"}


@dataclasses.dataclass(frozen=True)
class Usage:
    requests: dict[str, int]
    read_bytes: int
    written_bytes: int

    @classmethod
    def of(cls, log: Iterable[LoggedRequest], traffic: Traffic) -> "Usage":
        counts = collections.Counter(map(operation_of, log))
        counts["PUT"] += counts["COPY"]
        return cls({kind: counts[kind] for kind in PRICES}, traffic.down_bytes, traffic.up_bytes)

    @property
    def request_price(self) -> float:
        return sum(PRICES[kind] * count for kind, count in self.requests.items()) / 1000


def operation_of(request: LoggedRequest) -> str:
    """Returns one of `OPERATIONS`."""
    parameters = _parameters(request)
    if request.is_copy:
        return "COPY"
    if request.method == "GET" and parameters.keys() & LISTING_PARAMETERS:
        return "LIST"
    return "DELETE" if "delete" in parameters else request.method


def key_of(request: LoggedRequest) -> str:
    """Returns the object's key, or the prefix of a listing. A bulk delete has neither."""
    path = urllib.parse.unquote(request.target.partition("?")[0])
    return path[1:].partition("/")[2] or _parameters(request).get("prefix", "")


def _parameters(request: LoggedRequest) -> dict[str, str]:
    return dict(urllib.parse.parse_qsl(request.target.partition("?")[2], keep_blank_values=True))
