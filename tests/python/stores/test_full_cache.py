"""A write-through does not depend on the cache."""

import random
from pathlib import Path

import pytest
from goosefs import WriteType

from preload import compile_library


def test_an_official_write_through_succeeds_without_space_in_the_cache(start_cluster, bucket):
    fs = start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "512KB"}).client()
    # The client sends less than a chunk only at the close, where it cannot continue without the cache.
    data = random.Random(0).randbytes(900 << 10)
    with fs.create_file("/data/file", write_type=WriteType.CacheThrough) as writer:
        writer.write(data)
    assert bucket.get("file") == data
    assert fs.read_file("/data/file") == data


@pytest.mark.full
def test_a_write_through_does_not_wait_for_a_hung_cache_disk(start_cluster, bucket, tmp_path):
    library = compile_library(Path(__file__).with_name("hung_writes.c"), tmp_path)
    cache = tmp_path / "hung-cache"
    stall = tmp_path / "stall"
    environment = {"LD_PRELOAD": str(library), "STALL_FILE": str(stall), "STALL_DIRECTORY": str(cache)}
    cluster = start_cluster({"goosefs.worker.tieredstore.level0.dirs.path": cache}, environment=environment)
    stall.touch()
    try:
        # The official client gives up after 30 s.
        cluster.client().write_file("/data/file", b"content", write_type=WriteType.CacheThrough)
        assert bucket.get("file") == b"content"
        assert "has completed no IO for 5 s" in cluster.output()
    finally:
        stall.unlink()
