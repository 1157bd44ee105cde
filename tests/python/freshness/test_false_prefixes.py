"""MinIO can list an object as a prefix while it deletes the object. The proxy gives that response on demand."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from freshness.support import known, names
from stores.listings import Listed, render_entry


@pytest.fixture
def cluster(start_cluster, bucket):
    bucket.put_many({"d/keep": b"x", "d/name": b"x"})
    return start_cluster(flags=["--freshness", "strict"])


@pytest.fixture
def delete_name(cluster, bucket, s3):
    """Maps each deleter to its way of deleting `d/name`."""
    return {
        "outside": lambda: bucket.delete("d/name"),
        "gateway": lambda: s3.delete_object(Bucket="data", Key="d/name"),
        "command": lambda: cluster.cli("fs", "rm", "/data/d/name"),
    }


@contextlib.contextmanager
def listing_name_as_prefix(cluster, proxy):
    """Lists /data/d beside the block. The store's response follows the block, and has the prefix `d/name/`."""
    page = f"<ListBucketResult>{render_entry(Listed('d/keep'))}{render_entry('d/name/')}</ListBucketResult>"

    def is_page(request):
        return "delimiter" in request.query and request.query["max-keys"] == "1000"

    with ThreadPoolExecutor(1) as pool, proxy.hold("ListObjects", "d/", is_page, times=1) as held:
        listing = pool.submit(names, cluster, "/data/d")
        held.wait()
        yield
        held.response = (200, [], page.encode())
    listing.result()


@pytest.mark.parametrize("deleter", ["outside", "gateway", "command"])
def test_a_deleted_file_does_not_become_a_directory(cluster, proxy, delete_name, deleter):
    assert names(cluster, "/data/d") == ["keep", "name"]
    with listing_name_as_prefix(cluster, proxy):
        delete_name[deleter]()
    assert known(cluster, "/data/d") == {"keep": 1}


@pytest.mark.parametrize("deleter", ["outside", "gateway"])
def test_a_directory_that_the_deleted_file_has_hidden_appears(cluster, bucket, proxy, delete_name, deleter):
    assert names(cluster, "/data/d") == ["keep", "name"]
    with listing_name_as_prefix(cluster, proxy):
        delete_name[deleter]()
        bucket.put("d/name/inner", b"x")
    assert known(cluster, "/data/d") == {"keep": 1, "name": None}


def test_the_false_prefix_of_an_unknown_object_leaves_with_the_next_listing(cluster, bucket, proxy):
    with listing_name_as_prefix(cluster, proxy):
        bucket.delete("d/name")
    assert known(cluster, "/data/d") == {"keep": 1, "name": None}
    assert names(cluster, "/data/d") == ["keep"]
