"""Spark with its executor in another JVM, which opens files that only the driver has listed."""

import pytest

from spark.connectors import same_store
from spark.gateway import QUICK_START, counting
from spark.session import spark_session
from spark.small_files import ROWS_PER_FILE, small_file, small_files

pytestmark = pytest.mark.full

FILES = 200


def test_a_warm_query_over_small_files_costs_only_its_listing(mount, settings, uri, bucket, direct, behind, tmp_path):
    mount(flags=["--freshness", "1h"])
    settings |= same_store(uri)
    files = small_files("table", FILES)
    bucket.put_many(files)
    total = ROWS_PER_FILE * sum(range(FILES))
    cluster = {"spark.master": "local-cluster[1,2,1024]"} | {f"spark.hadoop.{key}": it for key, it in settings.items()}
    with spark_session(tmp_path, cluster, QUICK_START) as spark:

        def query():
            return spark.read.parquet(f"{uri}/table").groupBy().sum("value").first()[0]

        assert query() == total
        direct.clear()
        behind.clear()
        with counting(spark._jvm) as read_by_driver:
            assert query() == total
        assert not any(read_by_driver.values())
        assert behind.requests() == direct.requests(key="table/part-*") == []
        assert len(direct.requests()) < 20

        # One version has the old length, and one does not.
        bucket.put_many(dict(zip(files, [small_file(1000), small_file(1, 5000)], strict=False)))
        assert query() == total + 1000 * ROWS_PER_FILE + 5000 - ROWS_PER_FILE
