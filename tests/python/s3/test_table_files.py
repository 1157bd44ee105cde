"""A table's data files are never rewritten, so opening them needs no check. Its log is still checked."""

import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from s3.gateway import fails, read
from s3.programs import await_next_second
from s3.test_opening import OLD, OPENING, cache, operations, send
from stores.s3 import REGION

pytestmark = pytest.mark.shared_cluster

ID = uuid.UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
LOGS = [
    "delta/_delta_log/00000000000000000000.json",
    "iceberg/metadata/v1.metadata.json",
    "lance/_versions/1.manifest",
    "paimon/snapshot/snapshot-1",
    "hudi/.hoodie/1.commit",
    "images/metadata/labels.json",
]
UNCHECKED = [
    f"delta/day=1/part-00000-{ID}-c000.snappy.parquet",
    f"iceberg/data/day=1/00000-0-{ID}.orc",
    f"lance/data/{ID.hex}.lance",
    f"paimon/bucket-0/data-{ID}-0.parquet",
]
CHECKED = [
    "delta/part-0.parquet",
    f"delta/{ID.hex[:31]}.parquet",
    f"delta/{ID}.json",
    f"delta/_delta_log/1.checkpoint.{ID}.parquet",
    f"hudi/{ID}.parquet",
    f"images/{ID}.parquet",
    f"{ID}.parquet",
]


def test_only_the_data_files_of_tables_are_opened_without_a_check(gateway, s3, bucket, proxy):
    cache(s3, bucket, [*LOGS, *UNCHECKED, *CHECKED])
    # The first reads of a directory can make its other entries due.
    assert all(read(s3, key) == OLD for key in UNCHECKED)
    await_next_second(time.monotonic())
    proxy.clear()
    for key in UNCHECKED:
        target = key.replace("=", "%3D")
        assert all(send(gateway, target, request).status in (200, 206) for request in OPENING.values())
        assert operations(proxy) == [], key
    for key in CHECKED:
        assert send(gateway, key, OPENING["suffix"]).status == 206
        assert operations(proxy) == ["HeadObject"], key


def test_a_data_file_is_still_checked_before_a_refusal_and_for_a_revalidation(s3, bucket):
    cache(s3, bucket, [*LOGS, *UNCHECKED[:2]])
    old_etag = bucket.head(UNCHECKED[0])["ETag"]
    bucket.put(UNCHECKED[0], b"new")
    new_etag = bucket.put(UNCHECKED[1], b"new")["ETag"]
    assert read(s3, UNCHECKED[0], IfNoneMatch=old_etag) == b"new"
    assert read(s3, UNCHECKED[1], IfMatch=new_etag) == b"new"


@pytest.mark.parametrize("key", LOGS[:4])
def test_the_first_commit_of_a_table_has_one_winner_under_async_through(cluster, s3, bucket, proxy, key):
    cluster.cli("ns", "setPolicy", "--wPolicy", "ASYNC_THROUGH", "data")
    with ThreadPoolExecutor(1) as pool, proxy.hold("PutObject", key) as held:
        commit = pool.submit(s3.put_object, Bucket="data", Key=key, Body=b"mine", IfNoneMatch="*")
        held.wait()
        bucket.put(key, b"outside", IfNoneMatch="*")
    with fails("PreconditionFailed"):
        commit.result()
    assert read(s3, key) == bucket.get(key) == b"outside"


def test_a_warm_scan_of_a_lance_table_checks_only_its_log(gateway, bucket, proxy):
    lance = pytest.importorskip("lance")
    pa = pytest.importorskip("pyarrow")
    keys = {"access_key_id": gateway.key_id, "secret_access_key": gateway.secret}
    options = keys | {"endpoint": gateway.url, "region": REGION, "allow_http": "true"}
    table = pa.table({"id": range(24_000)})
    lance.write_dataset(table, "s3://data/table", max_rows_per_file=1000, storage_options=options)
    assert len(bucket.keys("table/data/")) == 24
    for _ in range(2):
        await_next_second(time.monotonic())
        proxy.clear()
        assert lance.dataset("s3://data/table", storage_options=options).to_table() == table
    assert proxy.requests("ListObjects") != []
    assert proxy.requests() == proxy.requests(key="table/_versions/*")
