"""The time until `ns create` explains a wrong endpoint, bucket or key. Each figure is the slowest round."""

import functools
from collections.abc import Iterator

from bench import harness
from bench.harness import Figure, Run
from conftest import free_ports
from stores.cluster import Cluster, store_flags

TARGET_SECONDS = 3


def create(run: Run) -> Iterator[Figure]:
    cluster = run.start(Cluster(run.directory))
    uri = f"s3://{run.bucket.name}"
    endpoint = run.bucket.server.endpoint
    (closed_port,) = free_ports(1)

    def measure(mistake: str, remedy: str, *arguments: str) -> Figure:
        command = functools.partial(cluster.run, "ns", "create", "data", *arguments)
        slowest = 0.0
        for _ in range(run.rounds):
            seconds, done = harness.timed(command)
            assert done.returncode == 1 and remedy in done.stderr, done.stderr
            slowest = max(slowest, seconds)
        return Figure(mistake, f"{slowest:.2f} s", f"≤ {TARGET_SECONDS} s", slowest <= TARGET_SECONDS)

    yield measure("a closed port", "check the address", uri, *store_flags(f"http://127.0.0.1:{closed_port}"))
    yield measure("an endpoint without http://", "with http://", uri, *store_flags(endpoint.removeprefix("http://")))
    yield measure("a wrong bucket", "correct the address", f"{uri}-typo", *store_flags(endpoint))
    yield measure("a wrong key", "correct or renew it", uri, *store_flags(endpoint), "--secret=s3a.secretKey=wrong")


if __name__ == "__main__":
    harness.main({"create": create})
