"""Engines at their default settings get the same results, and leave the same bucket, with and without the gateway."""

import collections
import contextlib
import io
import time

import pyarrow
import pyarrow.parquet
import pytest

from native_engines.engine import TABLE_ENGINES, Engine
from s3.gateway import Endpoint
from s3.programs import await_next_second
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket

pytestmark = [pytest.mark.full, pytest.mark.minio, pytest.mark.shared_cluster]

EVENTS = {"day": ["a", "b", "c", "d"] * 250, "amount": range(1000)}


@pytest.fixture
def plain(s3_server):
    """The bucket of the engine that runs without the gateway."""
    return Bucket(s3_server)


@pytest.fixture
def start_engines(gateway, bucket, plain, proxy):
    """Returns an engine on `plain`, and one that reaches `bucket` through the gateway."""
    store = Endpoint(proxy.server_port, ACCESS_KEY, SECRET_KEY)
    with contextlib.ExitStack() as stack:
        yield lambda name: [
            stack.enter_context(contextlib.closing(Engine(name, endpoint, target.name)))
            for endpoint, target in [(store, plain), (gateway, bucket)]
        ]


def put_table(buckets, key, columns):
    stored = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table(columns), stored, use_dictionary=False, compression="none")
    for bucket in buckets:
        bucket.put(key, stored.getvalue())


def amounts_by_directory(bucket, prefix):
    """Ignores the names of files, because some engines choose random ones."""
    found = collections.defaultdict(list)
    for key, data in bucket.contents(prefix).items():
        found[key.rpartition("/")[0]] += pyarrow.parquet.read_table(io.BytesIO(data))["amount"].to_pylist()
    return {directory: sorted(amounts) for directory, amounts in found.items()}


def requests_of(proxy, work):
    proxy.clear()
    work()
    return collections.Counter(request.operation for request in proxy.requests())


@pytest.mark.parametrize("name", TABLE_ENGINES)
def test_queries_and_partitioned_writes_equal_those_on_the_store(start_engines, bucket, plain, proxy, name):
    for number in range(2):
        put_table([bucket, plain], f"events/{number}.parquet", EVENTS)
    direct, cached = start_engines(name)
    assert cached.run_example() == direct.run_example() == str(2 * sum(EVENTS["amount"]))
    grouped = "SELECT day, sum(amount) AS total FROM t WHERE amount > 10 GROUP BY day ORDER BY day"
    assert cached.query(grouped, "events/*.parquet") == direct.query(grouped, "events/*.parquet")
    assert requests_of(proxy, lambda: cached.query(grouped, "events/*.parquet"))["GetObject"] == 0

    for engine in (direct, cached):
        engine.call("partition", f"{engine.uri}/events/*.parquet", f"{engine.uri}/by_day")
    assert len(amounts_by_directory(plain, "by_day/")) == 4
    assert amounts_by_directory(bucket, "") == amounts_by_directory(plain, "")
    assert len(bucket.keys()) == len(plain.keys())
    total = "SELECT sum(amount) AS total FROM t"
    assert cached.query(total, "by_day/day=b/*.parquet") == direct.query(total, "by_day/day=b/*.parquet")


@pytest.mark.parametrize("name", TABLE_ENGINES)
def test_a_query_after_an_overwrite_reads_only_the_new_version(start_engines, bucket, plain, name):
    def put_version(value, rows):
        put_table([bucket, plain], "wide.parquet", dict.fromkeys("abcd", pyarrow.repeat(value, rows)))
        put_table([bucket, plain], "small/f.parquet", {"a": range(value * 100)})

    def results(columns):
        means = ", ".join(f"avg({column}) AS mean_{column}" for column in columns)
        return [
            engine.query(f"SELECT {means} FROM t", "wide.parquet")
            + engine.query("SELECT count(*) AS n FROM t", "small/f.parquet")
            for engine in engines
        ]

    engines = start_engines(name)
    put_version(1, 200_000)
    assert results("a") == [[[1], [100]]] * 2
    # The second overwrite also changes the layout.
    for value, rows in [(2, 200_000), (3, 150_000)]:
        await_next_second(time.monotonic())
        put_version(value, rows)
        assert results("ac") == [[[value, value], [value * 100]]] * 2


def test_a_sparse_array_equals_that_on_the_store_and_costs_no_more_requests(start_engines, bucket, plain, proxy):
    direct, cached = start_engines("TensorStore")
    # The second write updates one chunk conditionally and adds three. The third deletes all four.
    for side, value in [(3, 1), (6, 2), (8, 0), (4, 5)]:
        for engine in (direct, cached):
            engine.call("fill", side, value)
        assert cached.run_example() == direct.run_example() == str(side * side * value)
        assert bucket.contents() == plain.contents()
    assert requests_of(proxy, cached.run_example).total() <= requests_of(proxy, direct.run_example).total()
