"""`goosefs doctor URI` and `goosefs runUfsTests` name the fallbacks that the copies in a store need."""

import json
import re
from contextlib import closing

import pytest

from fuse.account import Account
from stores import conformance, copy_quirks
from stores.cluster import store_flags

pytestmark = pytest.mark.minio

READABLE_QUIRKS = {
    "missing-tag-sets": lambda proxy, _: copy_quirks.lack_tag_sets(proxy),
    "unreadable-tags": copy_quirks.ignore_tagging,
    "unreadable-annotations": lambda proxy, _: copy_quirks.keep_annotations(proxy, set(), is_denied=True),
    "added-headers": lambda proxy, _: copy_quirks.add_headers(proxy, copy_quirks.COS_HEADERS),
    "copies-by-reference": lambda proxy, _: copy_quirks.add_headers(proxy, copy_quirks.CEPH_HEADERS),
}
PART_QUIRKS = {
    "refused-part-copies": lambda proxy: proxy.refuse("UploadPartCopy", status=400, code="InvalidArgument"),
    "throttled-part-copies": lambda proxy: copy_quirks.limit_copies(proxy, 1, 503, arrivals=2),
}


@pytest.fixture
def doctor(bucket, proxy, tmp_path):
    """Returns the names of the fallbacks that the command reports."""

    def run(*flags):
        check = json.loads(user.run("doctor", "--json", f"s3://{bucket.name}", *flags).stdout)["store"]["fallbacks"]
        assert not check["problem"] and "not checked" not in check["text"]
        return re.findall(r"([a-z]+(?:-[a-z]+)+): ", check["text"])

    with closing(Account(tmp_path / "home", proxy.endpoint)) as user:
        yield run


def leave_only_the_probes(proxy):
    """Makes every check of the suite fail at once."""
    proxy.refuse("PutObject", "*/*/")


@pytest.mark.parametrize("name", [None, *READABLE_QUIRKS])
def test_the_doctor_finds_fallbacks_without_writing(doctor, bucket, proxy, name):
    bucket.put("file", b"data")
    if name:
        READABLE_QUIRKS[name](proxy, bucket)
    assert doctor() == ([name] if name else [])
    assert {request.method for request in proxy.requests()} <= {"GET", "HEAD"}


def test_the_doctor_copies_parts_only_if_it_may_write(doctor, bucket, proxy):
    bucket.put("file", b"data")
    leave_only_the_probes(proxy)
    PART_QUIRKS["refused-part-copies"](proxy)
    assert doctor() == []
    assert doctor("--write") == ["refused-part-copies"]


@pytest.mark.parametrize("name", PART_QUIRKS)
def test_the_suite_reports_fallbacks(bucket, proxy, name):
    leave_only_the_probes(proxy)
    copy_quirks.lack_tag_sets(proxy)
    PART_QUIRKS[name](proxy)
    arguments = [f"s3://{bucket.name}", *store_flags(proxy.endpoint)]
    assert json.loads(conformance.run(*arguments, "--json")[1])["fallbacks"] == ["missing-tag-sets", name]
    assert "Fallbacks:\n  missing-tag-sets: the store answers 404" in conformance.run(*arguments)[1]
    assert bucket.keys() == [] and not bucket.open_uploads()
