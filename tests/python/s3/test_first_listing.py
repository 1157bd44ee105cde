"""The first listing of a directory takes one round trip, and a missing prefix costs no more than its lookup."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from freshness.support import known
from s3.gateway import fails, listed
from s3.test_store_requests import counts

pytestmark = pytest.mark.shared_cluster

DEPTHS = pytest.mark.parametrize("options", [{}, {"Delimiter": "/"}], ids=["recursive", "level"])


@pytest.fixture
def s3(s3, bucket):
    """A client whose gateway has already used the store, which detects its capabilities."""
    bucket.put("used/f", b"data")
    listed(s3, Prefix="used/")
    return s3


@DEPTHS
@pytest.mark.parametrize("freshness", ["default", "1h", "never"])
def test_an_unknown_directory_is_listed_in_one_round_trip(start_cluster, connect, bucket, proxy, freshness, options):
    s3 = connect(start_cluster(flags=["--freshness", freshness])).client()
    prefixes = ["table/day=1/", "table/day=2/", "table/day=3/"]
    bucket.put_many({f"{prefix}{name}": b"data" for prefix in ["used/", *prefixes] for name in ["a", "b", "sub/c"]})
    listed(s3, Prefix="used/")
    for prefix in prefixes:
        found = proxy.in_one_round_trip(
            ["HeadObject", "ListObjects"], lambda prefix=prefix: listed(s3, Prefix=prefix, **options)
        )
        assert found == listed(bucket.client, bucket.name, Prefix=prefix, **options)


@DEPTHS
def test_a_directory_that_appeared_after_its_parents_listing_takes_one_round_trip(s3, bucket, proxy, options):
    listed(s3, Delimiter="/")
    bucket.put_many({"new/a": b"data", "new/sub/b": b"data"})
    found = proxy.in_one_round_trip(["HeadObject", "ListObjects"], lambda: listed(s3, Prefix="new/", **options))
    assert found == listed(bucket.client, bucket.name, Prefix="new/", **options)


@DEPTHS
def test_markers_and_small_pages_are_listed_as_in_the_bucket(s3, bucket, options):
    bucket.put_many({"marked/": b"", "both/": b"", "both/f": b"1", "empty": b""})
    bucket.put_many({f"paged/{number:02}": b"1" for number in range(40)})
    for prefix in ["marked/", "both/", "paged/", "empty/"]:
        arguments = {"Prefix": prefix, "PaginationConfig": {"PageSize": 3}, **options}
        assert listed(s3, **arguments) == listed(bucket.client, bucket.name, **arguments), prefix


@DEPTHS
def test_a_directory_with_only_a_folder_marker_is_found(cluster, s3, bucket, options):
    bucket.put("old_$folder$")
    assert listed(s3, Prefix="old/", **options) == (["old/"], [])
    assert "old" in known(cluster)


@DEPTHS
def test_a_missing_prefix_costs_no_more_than_its_lookup(cluster, s3, bucket, proxy, options):
    def list_missing(prefix):
        proxy.clear()
        assert listed(s3, Prefix=prefix, **options) == ([], [])
        return counts(proxy)

    assert list_missing("a/b/") == {"HeadObject": 2, "ListObjects": 1}
    listed(s3, Delimiter="/")
    assert list_missing("a/b/") == list_missing("c/") == {"HeadObject": 1, "ListObjects": 1}
    assert {path.split("/")[0] for path in known(cluster)} == {"used"}
    bucket.put("c/f", b"data")
    assert listed(s3, Prefix="c/", **options) == (["c/f"], [])


@pytest.mark.moto
def test_an_object_still_hides_the_keys_below_its_name(s3, bucket):
    bucket.put_many({"a": b"data", "a/b": b"data"})
    with pytest.raises(s3.exceptions.ClientError, match="would omit the key"):
        listed(s3, Prefix="a/")
    assert s3.head_object(Bucket="data", Key="a")["ContentLength"] == 4


def test_a_directory_is_listed_although_its_name_may_not_be_read(s3, bucket, proxy):
    bucket.put_many({"home/f": b"data", "closed/f": b"data"})
    proxy.refuse("HeadObject", "home")
    proxy.refuse("ListObjects", "closed/")
    assert listed(s3, Prefix="home/") == (["home/f"], [])
    with fails("AccessDenied"):
        listed(s3, Prefix="closed/")


def test_a_first_listing_does_not_undo_a_concurrent_change(s3, bucket, proxy):
    bucket.put_many({"d/deleted": b"data", "d/kept": b"data"})
    with ThreadPoolExecutor(1) as pool, proxy.hold("ListObjects", "d/", after=True, times=1) as held:
        listing = pool.submit(listed, s3, Prefix="d/")
        held.wait()
        s3.delete_object(Bucket="data", Key="d/deleted")
    listing.result()
    with fails("404"):
        s3.head_object(Bucket="data", Key="d/deleted")
    assert listed(s3, Prefix="d/") == (["d/kept"], [])
