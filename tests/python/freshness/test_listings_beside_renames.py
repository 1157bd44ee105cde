"""One page of a listing shows a directory that is being renamed under exactly one name."""

import collections
from concurrent.futures import ThreadPoolExecutor

import pytest

from freshness.readers import keys_and_prefixes

ROUND_TRIPS = 15


@pytest.mark.parametrize(("options", "file"), [({}, "f"), ({"Delimiter": "/"}, "")], ids=["recursive", "delimited"])
def test_a_page_has_a_renamed_directory_under_one_name(bucket, s3, mount, options, file):
    between = [f"d/m{number}/" for number in range(5)]
    bucket.put_many({f"{directory}f": b"x" for directory in [*between, "d/z0/"]})

    def rename_back_and_forth():
        for _ in range(ROUND_TRIPS):
            (mount / "d/z0").rename(mount / "d/a1")
            (mount / "d/a1").rename(mount / "d/z0")

    def page():
        return tuple(keys_and_prefixes(s3.list_objects_v2(Bucket="data", Prefix="d/", **options)))

    pages = collections.Counter([page()])
    with ThreadPoolExecutor(1) as pool:
        renames = pool.submit(rename_back_and_forth)
        while not renames.done():
            pages[page()] += 1
        renames.result()
    valid = {tuple(sorted(directory + file for directory in [*between, name])) for name in ["d/a1/", "d/z0/"]}
    assert set(pages) <= valid, pages
