"""Tables in Hive's standalone metastore: the lookup of partitions, and the first query after `table load`.

`resolve` times `table stat --latest 7` on a new cluster, which includes listing those seven partitions in the remote
store. `first-query` runs TPC-H at scale 0.2, each query on a new cluster: once after the load, and then again.
"""

import json
import statistics
from collections.abc import Iterator

from bench import harness
from bench.harness import Figure, Run, timed
from bench.spark import SCALE, describe, seconds
from bench.tpch import FILES_PER_TABLE, QUERIES, Sample, Warehouse
from spark.connectors import connector_settings
from spark.session import spark_session
from stores.proxy import Proxy
from warehouse.catalogs import hive_settings, metastore

PARTITIONS = 10_000
LATEST = 7
RESOLVE_SECONDS_TARGET = 2
FIRST_QUERY_TARGET = 1.1


def resolve(run: Run) -> Iterator[Figure]:
    names = [f"day={day}" for day in range(max(LATEST, run.scaled(PARTITIONS)))]
    run.bucket.put_many({f"t/{name}/rows": b"1" for name in names})
    create = f"CREATE TABLE t (id INT, day INT) USING csv PARTITIONED BY (day) LOCATION 's3a://{run.bucket.name}/t'"
    address = start_metastore(run, [create, "ALTER TABLE t RECOVER PARTITIONS"])
    stat = ["table", "stat", "default", "t", "--latest", str(LATEST), "--json"]
    latest = names[-LATEST:]
    proxy = run.cleanup.enter_context(Proxy(run.remote.port))

    def measure() -> float:
        cluster = run.cluster()
        cluster.cli("ns", "delete", "data")
        cluster.mount("data", f"s3://{run.bucket.name}/", proxy.endpoint)
        cluster.cli("table", "attachdb", "hive", address, "default")
        proxy.clear()
        elapsed, output = timed(lambda: cluster.cli(*stat))
        cluster.close()
        table = json.loads(output)
        if table["partitionCount"] != len(names) or [it["name"] for it in table["partitions"] if it["files"]] != latest:
            raise AssertionError(f"the wrong partitions were resolved: {output}")
        return elapsed

    median = statistics.median(measure() for _ in range(run.rounds))
    label = f"latest {LATEST} of {len(names)} partitions"
    yield Figure(label, f"{median:.2f} s", f"≤ {RESOLVE_SECONDS_TARGET} s", median <= RESOLVE_SECONDS_TARGET)
    own = {f"t/{name}" for name in latest}
    others = [it for it in proxy.requests() if it.query.get("prefix") and it.query["prefix"].rstrip("/") not in own]
    yield Figure(f"{label}, other listings", str(len(others)), "0", not others)


def first_query(run: Run) -> Iterator[Figure]:
    # A load needs only the tables' locations.
    create = "CREATE TABLE {0} (id INT) USING parquet LOCATION 's3a://{1}/{0}'"
    address = start_metastore(run, [create.format(table, run.bucket.name) for table in FILES_PER_TABLE])
    warehouse = Warehouse(run, "s3a", SCALE / run.shrink)
    for query in QUERIES.values():
        warehouse.warm_up(query)
    rounds = [one_round(warehouse, address) for _ in range(run.rounds)]
    yield Figure("TPC-H, warm", describe([modes["warm"] for modes in rounds]))
    ratio = statistics.median(seconds(modes["first"]) / seconds(modes["warm"]) for modes in rounds)
    measured = f"{ratio:.2f}× the time; {describe([modes['first'] for modes in rounds])}"
    yield Figure("TPC-H, first after table load", measured, f"≤ {FIRST_QUERY_TARGET}×", ratio <= FIRST_QUERY_TARGET)


def one_round(warehouse: Warehouse, address: str) -> dict[str, list[Sample]]:
    modes: dict[str, list[Sample]] = {"first": [], "warm": []}
    for query in QUERIES.values():
        with warehouse.empty_cache() as cluster:
            cluster.cli("table", "attachdb", "hive", address, "default")
            for table in FILES_PER_TABLE:
                cluster.cli("table", "load", "default", table)
            for samples in modes.values():
                samples.append(warehouse.measure(query))
                sources = samples[-1].bytes_by_source
                if sources["fetched"] or sources["fallback"] or not sources["cached"]:
                    raise AssertionError(f"a query after the load missed the cache: {sources}")
    return modes


def start_metastore(run: Run, statements: list[str]) -> str:
    """Starts a metastore, fills it through Spark, and returns its address."""
    directory = run.directory / "metastore"
    directory.mkdir()
    address = run.cleanup.enter_context(metastore(directory, run.bucket))
    store = {f"spark.hadoop.{key}": value for key, value in connector_settings("s3a", run.bucket.server.port).items()}
    with spark_session(run.directory, store | hive_settings(address)) as spark:
        for statement in statements:
            spark.sql(statement)
    return address


if __name__ == "__main__":
    harness.main({"resolve": resolve, "first-query": first_query})
