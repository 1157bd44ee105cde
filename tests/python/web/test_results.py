"""What the pages report about listings, jobs and savings, over plain HTTP."""

import re

import pytest

from freshness.support import is_cached
from jobs.conftest import run_job
from stores.s3 import Bucket
from web.support import Visitor, address

FILES = {f"set/{name}": b"x" * 1000 for name in ["deleted", "kept", "overwritten", "other"]}
REFRESH = 'http-equiv="refresh"'


def test_a_listing_shows_its_age_and_refresh_finds_changes_in_the_bucket(cluster, bucket, proxy):
    bucket.put_many(FILES)
    admin, page = Visitor.logged_in(cluster), address("/files", path="/data/set")
    admin.wait_for(page, "overwritten")
    bucket.delete("set/deleted")
    bucket.put_many({"set/overwritten": b"x" * 7, "set/added": b"x"})
    proxy.clear()
    old = admin.get(page).words()
    assert re.search(r"Listed from the store \d+ s ago Refresh", old)
    assert "deleted" in old and "added" not in old and proxy.requests() == []

    new = admin.get(admin.act("refresh", path="/data/set")).words()
    assert "deleted" not in new and "added" in new and "overwritten 0% 7B" in new and "Listed from the store" in new

    bucket.put("set/kept-too", b"x")
    filtered = admin.get(admin.act("refresh", path="/data/set", filter="kept")).words()
    assert "kept-too" in filtered and "added" not in filtered
    assert "Listed from the store" in admin.get(address("/files", path="/data/set", filter="absent")).words()
    with proxy.refuse("ListObjects"):
        assert "AccessDenied" in admin.post("/actions/refresh?path=/data/set", token=admin.form_token()).text

    cluster.restart()
    assert "The age of this listing is unknown" in admin.get(page).words()


def test_a_form_that_is_sent_twice_starts_one_job(cluster, bucket, proxy):
    def send_twice(target):
        token = admin.form_token()
        return [admin.post(target, token=token).headers["Location"] for _ in range(2)]

    bucket.put_many(FILES)
    admin = Visitor.logged_in(cluster)
    with proxy.hold("GetObject"):
        for target in ["/actions/load?path=/data/set", "/actions/cancel?job=1", "/actions/retry?job=1"]:
            assert send_twice(target) == ["/jobs?job=1"] * 2
        assert REFRESH in admin.get("/jobs?job=1").text and REFRESH not in admin.get("/jobs?job=1&live=false").text
    assert cluster.run("job", "stat", 2).returncode == 1
    admin.wait_for("/jobs?job=1", "Completed")
    assert REFRESH not in admin.get("/jobs?job=1").text
    assert admin.act("load", path="/data/set") == "/jobs?job=2"


def test_a_failed_listing_is_not_counted_as_a_file(cluster, bucket, proxy):
    bucket.put_many(FILES)
    cluster.cli("fs", "ls", "/data/set")
    admin = Visitor.logged_in(cluster)
    with proxy.refuse("ListObjects"):
        with proxy.refuse("GetObject", "set/kept"):
            job = run_job(cluster, "fs", "distributedLoad", "/data/set", status="FAILED")
        assert "Failed 1 listing and 1 file, 1000B" in admin.get(f"/jobs?job={job['jobId']}").words()
        words = admin.wait_for(admin.act("load", path="/data/set"), "State Failed")
    assert "Total 4 files" in words and "Failed 1 listing User" in words and "/data/set the listing failed: " in words
    assert job["failures"][0]["reason"].startswith("the listing failed: ")


def test_freeing_a_pinned_directory_says_that_its_files_are_pinned(cluster, bucket):
    bucket.put_many(FILES | {"loose": b"x"})
    run_job(cluster, "fs", "distributedLoad", "/data")
    cluster.cli("fs", "pin", "/data/set")
    admin = Visitor.logged_in(cluster)
    assert admin.get("/files?path=/data/set").words().count("Pinned by a parent") == len(FILES)

    for path, state in [
        ("/data/set", "Completed, nothing freed"),
        ("/data/set/kept", "Completed, nothing freed"),
        ("/data", "Completed"),
    ]:
        words = admin.wait_for(admin.act("free", path=path), "Completed")
        assert "/data/set is pinned" in words and f"State {state} Progress" in words
    assert all(is_cached(cluster, f"/data/{key}") for key in FILES)


def test_the_savings_of_namespaces_add_up_to_those_of_the_overview(start_cluster, bucket, proxy):
    def amounts(page):
        return [float(amount) for amount in re.findall(r"(-?[\d.]+) USD", page)]

    def overview():
        return amounts(admin.get("/").words().partition("Estimated savings")[2])[0]

    # With these prices the savings never rise, so two views of the overview enclose the total.
    prices = {"get": 0, "traffic": 0, "list": 1000, "cache": 10**7}
    cluster = start_cluster({f"goosefs.master.savings.price.{name}": price for name, price in prices.items()})
    cluster.mount("former", f"s3://{Bucket(bucket.server).name}/", proxy.endpoint)
    cluster.cli("fs", "ls", "/former")
    admin = Visitor.logged_in(cluster)
    admin.wait_for("/namespaces", "Others")
    cluster.cli("ns", "delete", "former")

    before, words, after = overview(), admin.get("/namespaces").words(), overview()
    *rows, total = amounts(words)
    assert "/former Deleted namespace" in words
    assert after <= total <= before < 0 and sum(rows) == pytest.approx(total, abs=0.01 * len(rows))
