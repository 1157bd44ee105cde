"""The S3 gateway beside MinIO on the same disk. The gateway is a process of its own.

Clients sign their requests and verify the responses. CPU time is that of gateway, master and worker together. The
`uploads` row needs 19 GB of disk. On two cores, CPU limits `multipart`: the largest costs are new pages for the cached
copy, the MD5 for the ETag and the SHA-256 of the signed payload.
"""

import concurrent.futures
import dataclasses
import getpass
import http.client
import io
import os
import random
import re
import statistics
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pyarrow
import pyarrow.fs
import pyarrow.parquet

from bench import harness
from bench.driver import cpu_seconds, peak_bytes
from bench.harness import Figure, Run
from s3.gateway import MIB, Endpoint, Response, proxy_process
from stores.cluster import Cluster
from stores.s3 import ACCESS_KEY, SECRET_KEY, Server

BLOCK = random.Random(0).randbytes(MIB)


@dataclasses.dataclass
class System:
    """An S3 server with the bucket `data`. The first process is the one that serves S3."""

    endpoint: Endpoint
    pids: list[int]

    def cpu_seconds(self, work: Callable[[], object]) -> float:
        before = cpu_seconds(self.pids)
        work()
        return cpu_seconds(self.pids) - before

    def upload(self, key: str, blocks: int) -> None:
        head = self.endpoint.sign("PUT", f"/data/{key}", b"", {"Content-Length": str(blocks * MIB)}, "UNSIGNED-PAYLOAD")
        with self.endpoint.connect(head) as connection:
            for _ in range(blocks):
                connection.sendall(BLOCK)
            response = Response.read(connection)
        assert response.status == 200, response

    def download(self, key: str, blocks: int) -> None:
        buffer = bytearray(MIB)
        with self.endpoint.connect(self.endpoint.sign("GET", f"/data/{key}")) as connection:
            with http.client.HTTPResponse(connection) as response:
                response.begin()
                for _ in range(blocks):
                    assert response.readinto(buffer) == MIB and buffer == BLOCK


def goosefs(run: Run, name: str = "goosefs") -> tuple[System, Path]:
    """Returns the system and the bucket's directory in its under store."""
    cluster = run.start(Cluster(run.directory / name, {"goosefs.worker.tieredstore.level0.dirs.quota": "1536MB"}))
    process, port = run.cleanup.enter_context(proxy_process(cluster, cluster.address))
    endpoint = Endpoint.create_key(cluster.cli, port, getpass.getuser())
    store = run.directory / f"{name}-store"
    store.mkdir()
    cluster.cli("ns", "create", "data", store)
    assert cluster.process
    return System(endpoint, [process.pid, cluster.process.pid]), store


def minio(run: Run) -> System:
    server = run.cleanup.enter_context(Server("minio", run.directory))
    server.client.create_bucket(Bucket="data")
    return System(Endpoint(server.port, ACCESS_KEY, SECRET_KEY), [server.process.pid])


def medians(run: Run, *measures: Callable[[], float]) -> list[float]:
    """Alternates the measurements, and discards a first round that warms the caches."""
    rounds = [[measure() for measure in measures] for _ in range(run.rounds + 1)]
    return [statistics.median(values) for values in zip(*rounds[1:], strict=True)]


def in_parallel(count: int, work: Callable[[int], object]) -> None:
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(work, range(count)))


def small(run: Run) -> Iterator[Figure]:
    clients, repeats = 32, run.scaled(300)
    objects = [BLOCK[n : n + (64 << 10)] for n in range(run.scaled(256))]

    def prepare(system: System) -> Callable[[], float]:
        for n, data in enumerate(objects):
            assert system.endpoint.request("PUT", f"/data/{n}", data).status == 200
        requests = [(system.endpoint.sign("GET", f"/data/{n}"), data) for n, data in enumerate(objects)]

        def client(seed: int) -> None:
            with system.endpoint.connect() as connection:
                for request, data in random.Random(seed).choices(requests, k=repeats):
                    connection.sendall(request)
                    assert Response.read(connection).body == data

        return lambda: clients * repeats / system.cpu_seconds(lambda: in_parallel(clients, client))

    ours, theirs = medians(run, prepare(goosefs(run)[0]), prepare(minio(run)))
    measured = f"{ours:,.0f} requests per CPU-second, {ours / theirs:.2f}× MinIO's {theirs:,.0f}"
    yield Figure(f"warm GET of 64 KiB, {clients} clients", measured, "2× MinIO", ours >= 2 * theirs)


def large(run: Run) -> Iterator[Figure]:
    blocks = run.scaled(1024)

    def prepare(system: System) -> Callable[[], float]:
        system.upload("large", blocks)
        return lambda: blocks / harness.timed(lambda: system.download("large", blocks))[0]

    ours, theirs = medians(run, prepare(goosefs(run)[0]), prepare(minio(run)))
    measured = f"{ours:,.0f} MiB/s, {ours / theirs:.2f}× MinIO's {theirs:,.0f}"
    yield Figure(f"warm GET of {blocks:,} MiB", measured, "1× MinIO", ours >= theirs)


def listing(run: Run) -> Iterator[Figure]:
    sizes, page, pages = [run.scaled(100_000), run.scaled(1_000_000)], run.scaled(1000), 50

    def prepare(size: int) -> Callable[[], float]:
        system, store = goosefs(run, f"keys{size}")
        for n in range(size):
            # Hard links spare the disk's inodes.
            if n % 1000:
                os.link(f"{store}/{n - 1:07}", f"{store}/{n:07}")
            else:
                (store / f"{n:07}").touch()
        rng = random.Random(0)

        def read_pages() -> None:
            for start in rng.choices(range(size - page), k=pages):
                response = system.endpoint.request("GET", f"/data?list-type=2&max-keys={page}&start-after={start:07}")
                keys = re.findall(rb"<Key>(\d+)", response.body)
                assert list(map(int, keys)) == list(range(start + 1, start + 1 + page)), response.body[:500]

        return lambda: 1000 * system.cpu_seconds(read_pages) / pages

    few, many = medians(run, *map(prepare, sizes))
    what = f"page of {page:,} keys among {sizes[0]:,} and {sizes[1]:,}"
    yield Figure(what, f"{few:.1f} and {many:.1f} ms of CPU, {many / few:.2f}×", "at most 1.2×", many <= 1.2 * few)


def uploads(run: Run) -> Iterator[Figure]:
    clients, blocks = 64, run.scaled(256)
    system, store = goosefs(run)

    def client(n: int) -> None:
        system.upload(str(n), blocks)
        with open(store / str(n), "rb") as file:
            assert all(file.read(MIB) == BLOCK for _ in range(blocks)) and not file.read()
        assert system.endpoint.request("DELETE", f"/data/{n}").status == 204

    in_parallel(clients, client)
    peak = peak_bytes(system.pids[:1]) / MIB
    what = f"gateway's peak memory, {clients} concurrent uploads of {blocks} MiB"
    yield Figure(what, f"{peak:.0f} MiB", "under 512 MiB", peak < 512)


def multipart(run: Run) -> Iterator[Figure]:
    data = BLOCK * run.scaled(384)
    cluster = run.cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "1536MB"})
    _, port = run.cleanup.enter_context(proxy_process(cluster, cluster.address))

    def prepare(endpoint: Endpoint, bucket: str) -> Callable[[], float]:
        client = endpoint.client()

        def measure() -> float:
            seconds, _ = harness.timed(lambda: client.upload_fileobj(io.BytesIO(data), bucket, "multipart"))
            assert run.bucket.get("multipart") == data
            client.delete_object(Bucket=bucket, Key="multipart")
            return seconds

        return measure

    ours, direct = medians(
        run,
        prepare(Endpoint.create_key(cluster.cli, port, getpass.getuser()), "data"),
        prepare(Endpoint(run.remote.port, ACCESS_KEY, SECRET_KEY), run.bucket.name),
    )
    what = f"boto3 upload of {len(data) // MIB} MiB to the remote store"
    measured = f"{ours:.2f} s, {ours / direct:.2f}× a direct upload's {direct:.2f} s"
    yield Figure(what, measured, "at most 1.15×", ours <= 1.15 * direct)


def cold_and_direct(run: Run, measure: Callable[[Endpoint, str], float]) -> list[float]:
    """Measures the gateway and then the remote store. `measure` gets the endpoint and its name for the bucket."""
    cluster = run.cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "1536MB"})
    _, port = run.cleanup.enter_context(proxy_process(cluster, cluster.address))
    gateway = Endpoint.create_key(cluster.cli, port, getpass.getuser())
    store = Endpoint(run.remote.port, ACCESS_KEY, SECRET_KEY)
    return medians(run, lambda: measure(gateway, "data"), lambda: measure(store, run.bucket.name))


def time_gets(endpoint: Endpoint, bucket: str, objects: dict[str, bytes]) -> float:
    """Returns the seconds to get and verify the objects, one at a time."""
    client = endpoint.client()

    def read_all() -> None:
        for key, data in objects.items():
            assert client.get_object(Bucket=bucket, Key=key)["Body"].read() == data

    return harness.timed(read_all)[0]


def cold(run: Run) -> Iterator[Figure]:
    data = BLOCK[:4096]

    def measure(endpoint: Endpoint, bucket: str) -> float:
        directory = uuid.uuid4().hex
        objects = {f"{directory}/{number}": data for number in range(run.scaled(100))}
        run.bucket.put_many(objects)
        return 1000 * time_gets(endpoint, bucket, objects) / len(objects)

    ours, direct = cold_and_direct(run, measure)
    measured = f"{ours:.1f} ms, {ours / direct:.2f}× a direct GET's {direct:.1f} ms"
    yield Figure("cold GET of 4 KiB", measured, "at most 1.2×", ours <= 1.2 * direct)


def parquet(run: Run) -> Iterator[Figure]:
    rows = run.scaled(1_000_000)
    columns = ["c2", "c6"]
    table = pyarrow.table({f"c{number}": range(number, number + rows) for number in range(10)})
    stored = io.BytesIO()
    pyarrow.parquet.write_table(table, stored, rows // 8, use_dictionary=False, compression="none")

    def measure(endpoint: Endpoint, bucket: str) -> float:
        key = f"{uuid.uuid4().hex}/part.parquet"
        run.bucket.put(key, stored.getvalue())
        filesystem = pyarrow.fs.S3FileSystem(
            endpoint_override=endpoint.url, access_key=endpoint.key_id, secret_key=endpoint.secret, region="us-east-1"
        )
        path = f"{bucket}/{key}"
        seconds, found = harness.timed(lambda: pyarrow.parquet.read_table(path, columns=columns, filesystem=filesystem))
        assert found == table.select(columns), "wrong rows"
        run.bucket.delete(key)
        return 1000 * seconds

    ours, direct = cold_and_direct(run, measure)
    measured = f"{ours:.0f} ms, {ours / direct:.2f}× a direct scan's {direct:.0f} ms"
    yield Figure("first Parquet scan of two columns in ten", measured, "at most 1.1×", ours <= 1.1 * direct)


if __name__ == "__main__":
    harness.main(
        {
            "small": small,
            "large": large,
            "listing": listing,
            "uploads": uploads,
            "multipart": multipart,
            "cold": cold,
            "parquet": parquet,
        }
    )
