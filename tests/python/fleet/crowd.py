"""Workloads with many clients, and the leader's share of a read. Tests and benchmarks use them."""

import collections
import concurrent.futures
import contextlib
import re
import resource
import socket
from collections.abc import Callable, Iterator
from typing import Any

from conftest import get
from fuse.conftest import master_calls
from stores.cluster import Cluster

# The HTTP/2 preface and an empty SETTINGS frame, with which official clients begin.
GREETING = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
# A server on 127.0.0.1 takes this loopback address for another host.
OTHER_HOST = "127.0.0.2"


@contextlib.contextmanager
def idle_connections(port: int, count: int, source: str = OTHER_HOST) -> Iterator[int]:
    """Holds connections to a loopback port, and yields the number that the server refused."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        refused = 0
        for _ in range(count):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60, (source, 0)))
            connection.sendall(GREETING)
            response = connection.recv(4096)
            if not response or b"connections already" in response:
                refused += 1
                connection.close()
        yield refused


class Comparison:
    """A seekable destination that compares the bytes of a download instead of keeping them."""

    def __init__(self, expected: bytes) -> None:
        self._expected = expected
        self._position = 0
        self.matched_bytes = 0

    def seekable(self) -> bool:
        return True

    def seek(self, position: int) -> None:
        self._position = position

    def write(self, data: bytes) -> None:
        assert self._expected.startswith(data, self._position), "wrong bytes"
        self._position += len(data)
        self.matched_bytes += len(data)


def failed_downloads(clients: list[Any], key: str, expected: bytes) -> list[BaseException]:
    """Downloads an object of the bucket `data` with all boto3 clients at once, and returns the errors."""

    def download(client: Any) -> None:
        comparison = Comparison(expected)
        client.download_fileobj("data", key, comparison)
        assert comparison.matched_bytes == len(expected)

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        downloads = [pool.submit(download, client) for client in clients]
    return [error for done in downloads if (error := done.exception())]


def worker_lookups(web_port: int) -> int:
    """Returns the number of files that a worker has looked up at the leader."""
    return int(re.findall(r"^goosefs_worker_resolves_total (\d+)", get(web_port, "/metrics/prometheus"), re.M)[0])


def leader_calls(cluster: Cluster, work: Callable[[], object]) -> collections.Counter[str]:
    """Counts the calls that `work` causes, by method. Each lookup by the worker counts, even if it was batched."""
    before = worker_lookups(cluster.ports["worker_web"])
    with master_calls(cluster) as calls:
        work()
    return collections.Counter(calls, Resolve=worker_lookups(cluster.ports["worker_web"]) - before)
