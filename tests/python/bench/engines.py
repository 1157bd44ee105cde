"""TPC-H queries 1 and 6 on `lineitem` in eight files, by native engines through the gateway.

Each sample has a new engine process, which has run the query once on one local file, so that the engine's own caches
serve nothing. Each cold sample has a new cluster. Contenders alternate, and a time is the sum of the queries' medians.
Every result is compared with that from the local disk.

$GOOSEFS_OLD_BIN names the binary of the previous release. Without it, the comparisons with that release are skipped.
"""

import contextlib
import dataclasses
import functools
import getpass
import math
import os
import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from bench import tpch
from bench.harness import Figure, Run, main, timed
from bench.networks import OLD_BINARY
from native_engines.engine import Engine
from s3.gateway import Endpoint, local_port
from s3.programs import await_next_second
from stores.cluster import Cluster
from stores.proxy import Proxy
from stores.s3 import ACCESS_KEY, SECRET_KEY

ENGINES = ["Polars", "ClickHouse", "DuckDB"]
QUERIES = [
    """SELECT l_returnflag, l_linestatus, sum(l_quantity) AS quantity, sum(l_extendedprice) AS price,
              sum(l_extendedprice * (1 - l_discount)) AS discounted,
              sum(l_extendedprice * (1 - l_discount) * (1 + l_tax)) AS charge,
              avg(l_quantity) AS mean_quantity, avg(l_extendedprice) AS mean_price, avg(l_discount) AS mean_discount,
              count(*) AS n
       FROM t WHERE l_shipdate <= DATE '1998-09-02'
       GROUP BY l_returnflag, l_linestatus ORDER BY l_returnflag, l_linestatus""",
    """SELECT sum(l_extendedprice * l_discount) AS revenue FROM t
       WHERE l_shipdate >= DATE '1994-01-01' AND l_shipdate < DATE '1995-01-01'
         AND l_discount BETWEEN 0.05 AND 0.07 AND l_quantity < 24""",
]
FILES = "lineitem/*.parquet"
WARM_RATIO_MAX = 1.25
COLD_RATIO_MAX = 1.05
DURATION = ["--freshness", "1h"]
OBJECT_BYTES = 256 << 10


@dataclasses.dataclass(frozen=True)
class Sample:
    seconds: float
    requests: float = 0


Contender = Callable[[], Sample]


class Table:
    """The files of `lineitem`, on the local disk and in the bucket."""

    def __init__(self, run: Run) -> None:
        self._directory = run.directory / "tables"
        self._bucket = run.bucket.name
        self._expected: dict[tuple[str, str], Any] = {}
        self.files = tpch.generate(self._directory, 1 / run.shrink, ["lineitem"])
        run.bucket.put_many(self.files)

    def local(self, run: Run, name: str, sql: str) -> Sample:
        with self._engine(name, store(run), sql) as engine:
            reply = engine.call("query", sql, str(self._directory / FILES))
        self._expected[name, sql] = reply.result
        return Sample(reply.seconds)

    def remote(self, run: Run, name: str, sql: str, endpoint: Endpoint, keys: str = FILES) -> Sample:
        if (name, sql) not in self._expected:
            self.local(run, name, sql)
        with self._engine(name, endpoint, sql) as engine:
            run.remote.take_traffic()
            reply = engine.call("query", sql, f"{engine.uri}/{keys}")
        traffic = run.remote.take_traffic()
        assert keys != FILES or is_close(reply.result, self._expected[name, sql]), f"{name} returned {reply.result}"
        return Sample(reply.seconds, traffic.total_requests)

    @contextlib.contextmanager
    def _engine(self, name: str, endpoint: Endpoint, sql: str) -> Iterator[Engine]:
        with contextlib.closing(Engine(name, endpoint, self._bucket)) as engine:
            engine.call("query", sql, str(self._directory / min(self.files)))
            yield engine


def is_close(found: Sequence[Sequence[Any]], expected: Sequence[Sequence[Any]]) -> bool:
    """Allows for the order in which an engine adds up floating-point numbers."""
    pairs = zip(sum(map(list, found), []), sum(map(list, expected), []), strict=True)
    return bool(found) and all(a == b or (isinstance(a, float) and math.isclose(a, b)) for a, b in pairs)


def store(run: Run) -> Endpoint:
    return Endpoint(run.remote.port, ACCESS_KEY, SECRET_KEY)


def gateway(run: Run, flags: Sequence[str] = (), binary: str | None = None) -> Endpoint:
    return connect(run.cluster(flags=flags, binary=binary))


def connect(cluster: Cluster) -> Endpoint:
    endpoint: Endpoint = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser())
    return endpoint


def alternate(run: Run, contenders: Mapping[str, Contender]) -> dict[str, Sample]:
    """Returns the medians of each contender. They take turns to go first."""
    samples: dict[str, list[Sample]] = {name: [] for name in contenders}
    for number in range(run.rounds):
        for name in reversed(list(contenders)) if number % 2 else contenders:
            samples[name].append(contenders[name]())
    return {
        name: Sample(statistics.median(it.seconds for it in own), statistics.median(it.requests for it in own))
        for name, own in samples.items()
    }


def both_queries(run: Run, contenders: Mapping[str, Callable[[str], Sample]]) -> dict[str, Sample]:
    medians = [
        alternate(run, {name: functools.partial(contender, sql) for name, contender in contenders.items()})
        for sql in QUERIES
    ]
    return {
        name: Sample(sum(it[name].seconds for it in medians), sum(it[name].requests for it in medians))
        for name in contenders
    }


def ratio_figure(what: str, own: Sample, baseline: Sample, whose: str, ratio_max: float) -> Figure:
    ratio = own.seconds / baseline.seconds
    measured = f"{ratio:.2f}× {whose} {baseline.seconds * 1000:,.0f} ms"
    return Figure(what, measured, f"≤ {ratio_max}×", ratio <= ratio_max)


def warm(run: Run) -> Iterator[Figure]:
    table = Table(run)
    endpoint = gateway(run)
    for name in ENGINES:
        cached = functools.partial(table.remote, run, name, endpoint=endpoint)
        for sql in QUERIES:
            cached(sql)
        medians = both_queries(run, {"local": functools.partial(table.local, run, name), "cached": cached})
        yield ratio_figure(f"{name}, warm", medians["cached"], medians["local"], "a local disk's", WARM_RATIO_MAX)


def cold(run: Run) -> Iterator[Figure]:
    table = Table(run)
    old_binary = os.environ.get(OLD_BINARY)

    def through_new_cluster(name: str, binary: str | None, sql: str) -> Sample:
        with contextlib.ExitStack() as cleanup:
            own = run.branch(cleanup)
            return table.remote(own, name, sql, gateway(own, binary=binary))

    for name in ENGINES:
        contenders: dict[str, Callable[[str], Sample]] = {
            "direct": functools.partial(table.remote, run, name, endpoint=store(run)),
            "current": functools.partial(through_new_cluster, name, None),
        }
        if old_binary:
            contenders["previous"] = functools.partial(through_new_cluster, name, old_binary)
        medians = both_queries(run, contenders)
        yield ratio_figure(f"{name}, cold", medians["current"], medians["direct"], "the store's", COLD_RATIO_MAX)
        if old_binary:
            what = f"{name}, cold, by release"
            yield ratio_figure(what, medians["current"], medians["previous"], "the previous release's", 1)


def against_previous(run: Run, what: str, contenders: Mapping[str, Contender]) -> Iterator[Figure]:
    """Warms both caches, and compares the contenders `current` and `previous`."""
    for contender in contenders.values():
        contender()
    medians = alternate(run, contenders)
    current, previous = medians["current"], medians["previous"]
    yield ratio_figure(f"{what}, time", current, previous, "the previous release's", 1)
    measured = f"{current.requests:.0f}, and {previous.requests:.0f} in the previous release"
    yield Figure(f"{what}, store requests", measured, "no more", current.requests <= previous.requests)


@dataclasses.dataclass(frozen=True)
class Release:
    """A new cluster of one release, with its own count of store requests."""

    run: Run
    endpoint: Endpoint


def start_releases(run: Run, cleanup: contextlib.ExitStack, flags: Sequence[str]) -> dict[str, Release]:
    releases = {}
    for name, binary in {"current": None, "previous": os.environ[OLD_BINARY]}.items():
        own = run.branch(cleanup)
        releases[name] = Release(own, gateway(own, flags, binary))
    return releases


def unchanged(run: Run) -> Iterator[Figure]:
    if not os.environ.get(OLD_BINARY):
        yield Figure("warm requests", f"no baseline: {OLD_BINARY} is not set")
        return
    content = os.urandom(OBJECT_BYTES)
    keys = [f"objects/{number}" for number in range(run.scaled(100))]
    run.bucket.put_many(dict.fromkeys(keys, content))

    def send(release: Release, method: str, headers: Mapping[str, str], expected: bytes) -> Sample:
        def work() -> None:
            for key in keys * 10:
                response = release.endpoint.request(method, f"/data/{key}", headers=headers)
                assert response.status in (200, 206) and response.body == expected, f"wrong response for {key}"

        release.run.remote.take_traffic()
        return Sample(timed(work)[0], release.run.remote.take_traffic().total_requests)

    def compare(
        what: str, flags: Sequence[str], method: str, headers: Mapping[str, str], expected: bytes
    ) -> Iterator[Figure]:
        with contextlib.ExitStack() as cleanup:
            releases = start_releases(run, cleanup, flags)
            contenders = {name: functools.partial(send, it, method, headers, expected) for name, it in releases.items()}
            yield from against_previous(run, what, contenders)

    yield from compare("warm whole GETs", [], "GET", {}, content)
    yield from compare("warm interior ranges", [], "GET", {"Range": "bytes=4096-8191"}, content[4096:8192])
    yield from compare("HEADs under a duration", DURATION, "HEAD", {}, b"")
    yield from compare("footers under a duration", DURATION, "GET", {"Range": "bytes=-4096"}, content[-4096:])

    table = Table(run)
    releases = start_releases(run, run.cleanup, DURATION)

    def query(engine: str, release: Release) -> Sample:
        samples = [table.remote(release.run, engine, sql, release.endpoint) for sql in QUERIES]
        return Sample(sum(it.seconds for it in samples), sum(it.requests for it in samples))

    for engine in ENGINES:
        contenders = {name: functools.partial(query, engine, release) for name, release in releases.items()}
        yield from against_previous(run, f"{engine} under a duration", contenders)


def requests(run: Run) -> Iterator[Figure]:
    """Logs the requests on both sides of the gateway. The logging proxies are too slow for a timed row."""
    table = Table(run)
    behind = run.cleanup.enter_context(Proxy(run.remote.port))
    cluster = run.cluster()
    cluster.cli("ns", "delete", "data")
    cluster.mount("data", f"s3://{run.bucket.name}/", behind.endpoint)
    endpoint = connect(cluster)
    front = run.cleanup.enter_context(Proxy(endpoint.port))
    endpoint = dataclasses.replace(endpoint, port=front.server_port)

    def is_opening(request: Any) -> bool:
        if request.operation != "GetObject" or "range" not in request.headers or "if-match" in request.headers:
            return bool(request.operation == "HeadObject")
        first, _, last = request.headers["range"].removeprefix("bytes=").partition("-")
        return not first or (first == "0") != (not last or int(last) + 1 >= len(table.files[request.key]))

    for name in ENGINES:
        for what, keys in {"the listed table": FILES, "one file by name": min(table.files)}.items():
            for sql in QUERIES:
                table.remote(run, name, sql, endpoint, keys)
            await_next_second(time.monotonic())
            front.clear()
            behind.clear()
            for sql in QUERIES:
                table.remote(run, name, sql, endpoint, keys)
            listings = len(front.requests("ListObjects"))
            openings = len(front.requests(where=is_opening))
            heads_max = 0 if keys == FILES else openings
            heads = len(behind.requests("HeadObject"))
            lists = len(behind.requests("ListObjects"))
            data_bytes = sum(request.response_bytes for request in behind.requests("GetObject"))
            measured = f"{lists} LISTs for {listings}, and {heads} HEADs for {openings} opening requests"
            holds = lists <= listings and heads <= heads_max
            yield Figure(f"{name}, {what}, store requests", measured, f"its listings; ≤ {heads_max} HEADs", holds)
            yield Figure(f"{name}, {what}, data from the store", f"{data_bytes} bytes", "none", data_bytes == 0)


if __name__ == "__main__":
    main({"warm": warm, "cold": cold, "unchanged": unchanged, "requests": requests})
