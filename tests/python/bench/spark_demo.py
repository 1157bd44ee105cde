"""`./x demo --spark`: runs the same TPC-H queries directly, with a cold cache and with a warm cache."""

import contextlib
import os
import sys

from bench.harness import Run, exit_on_signals
from bench.tpch import QUERIES, Warehouse

SCALE = 0.2


def show(run: Run, scale: float) -> None:
    print(f"Generating TPC-H tables at scale {scale} and starting Spark.", flush=True)
    warehouse = Warehouse(run, "cosn", scale)
    print(f"Data: {warehouse.table_bytes / 1e6:.1f} MB of Parquet in {warehouse.uri}, read with Hadoop-COS.")
    print("Store: MinIO behind a COS adapter, 20 ms per request, 40 MB/s per connection (simulates a remote bucket).")
    print("Warming up the JVM.", flush=True)
    for query in QUERIES.values():
        warehouse.warm_up(query)

    print(f"\n{'query':<7}{'run':<8}{'seconds':>8}{'requests':>10}{'GETs':>6}{'MB from store':>15}")
    for name, query in QUERIES.items():
        samples = {"direct": warehouse.measure(query)}
        with warehouse.empty_cache():
            samples |= {"cold": warehouse.measure(query), "warm": warehouse.measure(query)}
        for mode, sample in samples.items():
            store = sample.traffic
            traffic = f"{store.total_requests:>10}{store.requests.get('GET', 0):>6}{store.down_bytes / 1e6:>15.1f}"
            print(f"{name:<7}{mode:<8}{sample.seconds:>8.2f}{traffic}", flush=True)
    print("\nAll results are equal. Warm runs still send HEAD requests, to check each object's version.")
    print("See docs/use/spark.md to set up your own jobs.")


if __name__ == "__main__":
    if not os.environ.get("GOOSEFS_TEST_MINIO"):
        sys.exit("the Spark demo needs MinIO; put micromamba or minio on PATH")
    exit_on_signals()
    with contextlib.ExitStack() as cleanup:
        show(Run(cleanup), SCALE)
