"""The store of one system's day, with its requests counted by price class."""

import collections
import contextlib
import dataclasses
import http.client
import re
import tempfile
from pathlib import Path

from bench.harness import Run
from stores.s3 import Bucket, Server

# Dollars per 1,000 requests: the defaults of goosefs.master.savings.price.*. As in S3, a write costs as much as a
# listing, and a delete is free.
PRICES = {"GET": 0.0004, "HEAD": 0.0004, "LIST": 0.005, "PUT": 0.005, "POST": 0.005, "DELETE": 0}


@dataclasses.dataclass(frozen=True)
class Usage:
    requests: dict[str, int]
    read_bytes: int
    written_bytes: int

    @property
    def request_price(self) -> float:
        return sum(PRICES[kind] * count for kind, count in self.requests.items()) / 1000


class Store:
    """Gives `run` its bucket. The proxy counts by HTTP method, so MinIO's metrics tell listings and deletes apart."""

    def __init__(self, run: Run) -> None:
        directory = run.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="goosefs-", dir="/dev/shm"))
        server = Server("minio", Path(directory), {"MINIO_PROMETHEUS_AUTH_TYPE": "public"})
        run.bucket = Bucket(run.cleanup.enter_context(server))
        self._run = run
        self._reported_calls: collections.Counter[str] = collections.Counter()

    def take_usage(self) -> Usage:
        """Returns the usage since the previous call. The outside writer bypasses the proxy, and does not list."""
        traffic = self._run.remote.take_traffic()
        calls = self._calls() - self._reported_calls
        self._reported_calls += calls
        listings = sum(count for name, count in calls.items() if name.startswith("List"))
        bulk_deletes = calls["DeleteMultipleObjects"]
        requests = collections.Counter(traffic.requests)
        requests.subtract({"GET": listings, "POST": bulk_deletes})
        requests.update({"LIST": listings, "DELETE": bulk_deletes})
        return Usage({kind: requests[kind] for kind in PRICES}, traffic.down_bytes, traffic.up_bytes)

    def _calls(self) -> collections.Counter[str]:
        """Returns the number of calls of each S3 operation since the start."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._run.bucket.server.port, 60)) as server:
            server.request("GET", "/minio/metrics/v3/api/requests")
            text = server.getresponse().read().decode()
        counts = re.findall(r'^minio_api_requests_total\{.*?\bname="(\w+)".*\} (\S+)$', text, re.MULTILINE)
        calls = collections.Counter({name: int(float(count)) for name, count in counts})
        assert calls["PutBucket"], f"MinIO's metrics have no request counts: {text[:200]}"
        return calls
