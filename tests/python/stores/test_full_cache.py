"""A write-through does not depend on the cache."""

import random

from goosefs import WriteType


def test_an_official_write_through_succeeds_without_space_in_the_cache(start_cluster, bucket):
    fs = start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "512KB"}).client()
    # The client sends less than a chunk only at the close, where it cannot continue without the cache.
    data = random.Random(0).randbytes(900 << 10)
    with fs.create_file("/data/file", write_type=WriteType.CacheThrough) as writer:
        writer.write(data)
    assert bucket.get("file") == data
    assert fs.read_file("/data/file") == data
