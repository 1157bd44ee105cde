"""The workloads of S3 clients: ranges, listings, uploads and query engines."""

import contextlib
import dataclasses
import io
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from bench import columns, engines, tpch
from bench.driver import MIB, content
from bench.harness import Run, timed
from bench.peers.results import Sample
from bench.peers.system import Client, new_path
from bench.peers.workloads import Files, Sampler, calibrated
from native_engines.engine import Engine
from s3.gateway import Endpoint

COLUMNS_FILE = Files(1, 256 * MIB)
COLUMN_BYTES_MAX = 4 * MIB
RANGE_READERS = 4
LISTED_FILES = 20
UPLOAD_MIB = 384
SCANNED_TABLE = dataclasses.replace(columns.SMALL, files=50)


def endpoint_of(client: Client) -> Endpoint:
    assert client.endpoint, f"{client.system.name} has no S3 endpoint for this row"
    return client.endpoint


@contextlib.contextmanager
def uncached(run: Run, files: Mapping[str, bytes]) -> Iterator[str]:
    """Puts the files in a new directory of the bucket, and yields its key. Deletes them to free memory."""
    directory = new_path().removeprefix("/")
    objects = {f"{directory}/{name}": data for name, data in files.items()}
    run.bucket.put_many(objects)
    os.sync()
    yield directory
    for key in objects:
        run.bucket.delete(key)


def ranges(client: Client) -> Sampler:
    """Has a file of its own, because another row would cache all of a shared one."""
    run = client.system.run
    length = COLUMNS_FILE.scaled(run).length
    path = client.system.seed(1, length)

    def batch(calls: int) -> Sample:
        options = {"calls": calls, "in_flight": RANGE_READERS, "size": run.scaled(COLUMN_BYTES_MAX)}
        return client.measure(lambda: client.run("columns", path, 1, length, **options), calls)

    # Every range is read before the time of a batch counts.
    fetched = batch(64).store_read_bytes
    assert run.shrink > 1 or fetched < length / 2, f"the ranges fetched {fetched} bytes, so their blocks may be whole"
    return calibrated(client, batch, RANGE_READERS)


def first_listing(client: Client) -> Sampler:
    s3 = endpoint_of(client).client()
    names = [f"part-{number:02}" for number in range(LISTED_FILES)]

    def list_new_directory() -> Sample:
        with uncached(client.system.run, dict.fromkeys(names, b"x")) as directory:

            def work() -> float:
                seconds, page = timed(
                    lambda: s3.list_objects_v2(Bucket=client.bucket, Prefix=f"{directory}/", Delimiter="/")
                )
                assert [entry["Key"] for entry in page["Contents"]] == [f"{directory}/{name}" for name in names]
                return seconds

            return client.measure(work, clients=[os.getpid()])

    list_new_directory()
    return list_new_directory


def multipart(run: Run, _clients: list[Client]) -> Callable[[Client], Sampler]:
    data = content(0, run.scaled(UPLOAD_MIB) * MIB)

    def sampler(client: Client) -> Sampler:
        s3 = endpoint_of(client).client()

        def upload() -> Sample:
            key = new_path().removeprefix("/")
            os.sync()
            sample = client.measure(
                lambda: timed(lambda: s3.upload_fileobj(io.BytesIO(data), client.bucket, key))[0],
                clients=[os.getpid()],
            )
            assert run.bucket.get(key) == data, "the store holds other bytes than were sent"
            s3.delete_object(Bucket=client.bucket, Key=key)
            return sample

        upload()
        return upload

    return sampler


def cold_pyarrow(run: Run, _clients: list[Client]) -> Callable[[Client], Sampler]:
    table = columns.make_table(run, SCANNED_TABLE)

    def sampler(client: Client) -> Sampler:
        filesystem = columns.s3_filesystem(endpoint_of(client))

        def scan() -> Sample:
            with uncached(run, table.files) as directory:
                root = f"{client.bucket}/{directory}"
                return client.measure(
                    lambda: columns.time_scan(filesystem, root, table.expected), clients=[os.getpid()]
                )

        scan()
        return scan

    return sampler


class Queries:
    """TPC-H queries on `lineitem`. Each sample has a new engine process, whose own caches hold none of the files."""

    def __init__(self, run: Run, engine: str, statements: Sequence[str]) -> None:
        self._engine = engine
        self._statements = statements
        self._directory = run.directory / "tables"
        self.files = tpch.generate(self._directory, 1 / run.shrink, ["lineitem"])
        self._expected: dict[str, Any] = {}

    def measure(self, client: Client, directory: str) -> Sample:
        with contextlib.closing(Engine(self._engine, endpoint_of(client), client.bucket)) as engine:
            for sql in self._statements:
                if sql not in self._expected:
                    self._expected[sql] = engine.call("query", sql, str(self._directory / engines.FILES)).result
                # This loads the engine's code.
                engine.call("query", sql, str(self._directory / min(self.files)))

            def seconds_of(sql: str) -> float:
                reply = engine.call("query", sql, f"{engine.uri}/{directory}/{engines.FILES}")
                assert engines.is_close(reply.result, self._expected[sql]), f"{self._engine} returned {reply.result}"
                return reply.seconds

            return client.measure(lambda: sum(map(seconds_of, self._statements)))


def warm_engine(name: str, run: Run, _clients: list[Client]) -> Callable[[Client], Sampler]:
    queries = Queries(run, name, engines.QUERIES)

    def sampler(client: Client) -> Sampler:
        directory = new_path().removeprefix("/")
        for file, data in queries.files.items():
            client.system.put(f"{directory}/{file}", data)
        queries.measure(client, directory)
        return lambda: queries.measure(client, directory)

    return sampler


def cold_polars(run: Run, _clients: list[Client]) -> Callable[[Client], Sampler]:
    queries = Queries(run, "Polars", engines.QUERIES[:1])

    def sampler(client: Client) -> Sampler:
        def query() -> Sample:
            with uncached(run, queries.files) as directory:
                return queries.measure(client, directory)

        query()
        return query

    return sampler
