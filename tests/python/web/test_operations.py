"""The figures and actions that an operator uses in Chromium: cached shares, workers, findings and failed jobs."""

import json
import re

import pytest

from conftest import eventually
from jobs.conftest import MUST_CACHE, run_job, stat
from stores.s3 import Bucket
from web.support import AUDITED, Visitor, audit_record, login_link

pytestmark = pytest.mark.full

KB, MB = 2**10, 2**20
PHONE = {"width": 360, "height": 740}


def words(text):
    return " ".join(text.split())


def wait_for_row(page, name, expected):
    eventually(lambda: page.page.reload() and expected in words(page.row(name)), 60, f"{expected!r} in the row {name}")


def test_directories_and_namespaces_show_their_cached_share(page, start_cluster, bucket, proxy, tmp_path):
    sizes = {"mixed/hot": MB, "mixed/deep/cold": 3 * MB, "known/a": KB, "known/b": KB, "unseen/f": KB, "hollow/": 0}
    bucket.put_many({key: b"x" * size for key, size in sizes.items()})
    # This read policy would otherwise list the store for every directory.
    cluster = start_cluster(flags=["--rPolicy", "CACHE_CONSISTENT"])
    for command in [("ls", "/data"), ("ls", "/data/hollow"), ("ls", "-R", "/data/mixed")]:
        cluster.cli("fs", *command)
    for path in ["/data/mixed/hot", "/data/known/a"]:
        cluster.cli("fs", "load", path)
    (tmp_path / "local").write_bytes(b"x" * 100 * KB)
    small_blocks = "-Dgoosefs.user.block.size.bytes.default=64KB"
    cluster.cli("fs", "copyFromLocal", tmp_path / "local", "/cache-only", MUST_CACHE, small_blocks)
    cluster.cli("fs", "ls", "/")
    page.log_in(login_link(cluster))
    # The overview's checks have listed the store.
    page.reload_until("checks passed")
    proxy.clear()

    page.open("/files", path="/data")
    wait_for_row(page, "mixed", "25% of 4.00MB in 2 files")
    wait_for_row(page, "known", "100% Partial of 1.00KB in 1 known file")
    assert "Not listed" in page.row("unseen") and "No files" in page.row("hollow")
    assert "only directories that have been listed" in page.text()
    page.follow("Namespaces")
    wait_for_row(page, "/data", "25% Partial of 4.00MB in 3 known files")
    assert "100% of 100.00KB in 1 file" in words(page.row(str(cluster.store))), "the root excludes other namespaces"
    assert proxy.requests() == []

    run_job(cluster, "fs", "distributedLoad", "/data")
    wait_for_row(page, "/data", "100% of 4.00MB in 5 files")
    assert "only directories that have been listed" not in page.text()


def test_a_large_tree_is_partial_and_does_not_starve_a_small_one(page, start_local):
    cluster = start_local()
    for top, directories in [("large", 4500), ("small", 30)]:
        for number in range(directories):
            (cluster.store / top / str(number)).mkdir(parents=True)
            (cluster.store / top / str(number) / "f").write_text("x")
    cluster.cli("fs", "loadMetadata", "-R", "/")
    page.log_in(login_link(cluster))
    page.open("/files")

    wait_for_row(page, "small", "0% of 30B in 30 files")
    counted = re.search(r"0% Partial of \S+ in the first ([\d,]+) files", words(page.row("large")))
    assert 30 <= int(counted[1].replace(",", "")) < 4500


def test_namespaces_show_the_policies_of_ns_ls(page, cluster, bucket, proxy):
    cluster.mount(
        "tuned", f"s3://{Bucket(bucket.server).name}/", proxy.endpoint, "--wPolicy", "THROUGH", "--rPolicy", "NO_CACHE"
    )
    page.log_in(login_link(cluster))
    page.follow("Namespaces")
    for summary in page.main.locator("summary").all():
        summary.click()

    assert "not set" not in page.text()
    namespaces = [json.loads(line) for line in cluster.cli("ns", "ls", "--json").splitlines()]
    assert {"data", "tuned"} <= {namespace["name"] for namespace in namespaces}
    for namespace in namespaces:
        default = "" if namespace["name"] == "tuned" else " (default)"
        policies = f"Write policy {namespace['wPolicy']}{default} Read policy {namespace['rPolicy']}{default} "
        assert policies in words(page.row(namespace["ufsPath"])), namespace


def test_a_failed_job_is_visible_on_a_phone_and_can_be_retried(page, start_cluster, bucket, proxy):
    bucket.put_many({"set/good": b"x" * KB, "set/bad": b"x" * 3 * KB})
    cluster = start_cluster(AUDITED)
    with proxy.refuse("GetObject", "set/bad"):
        job = run_job(cluster, "fs", "distributedLoad", "/data/set", status="FAILED")["jobId"]
    assert re.search(r"FAILED +25%", cluster.cli("job", "ls"))
    page.log_in(login_link(cluster))
    page.page.set_viewport_size(PHONE)
    page.follow("Jobs")

    assert page.main.locator("progress").evaluate("bar => bar.position") == 0.25
    for control in [page.main.get_by_text("Failed", exact=True), page.main.get_by_role("button")]:
        box = control.bounding_box()
        assert 0 <= box["x"] and box["x"] + box["width"] <= PHONE["width"]
    page.press(f"Retry job {job}")
    page.reload_until("Completed")
    assert "100%" in page.text() and "Retry" not in page.text() and stat(cluster, job)["status"] == "COMPLETED"
    audit_record(cluster, web=True, operation="RetryJob", result="OK")

    admin = Visitor.logged_in(cluster)
    repeated = admin.post(f"/actions/retry?job={job}", token=admin.form_token())
    assert repeated.status == 409 and "has neither failed nor been canceled" in repeated.text


def test_the_overview_shows_problems_before_passed_checks(admin, proxy):
    proxy.refuse("ListObjects")
    admin.reload_until("Needs attention")
    admin.page.get_by_text("checks passed").click()
    health = admin.page.get_by_role("region", name="Health")
    passed = health.get_by_role("listitem").first.inner_text()
    text = health.inner_text()
    assert text.index("1 problem") < text.index("AccessDenied") < text.index("checks passed") < text.index(passed)


def test_workers_show_their_version_traffic_and_drain(page, fleet, tmp_path):
    (tmp_path / "local").write_bytes(b"x" * MB)
    fleet.cli("fs", "copyFromLocal", tmp_path / "local", "/only-copy", MUST_CACHE)
    for _ in range(3):
        fleet.cli("fs", "cat", "/only-copy", "-Dgoosefs.user.short.circuit.enabled=false")
    [holder] = fleet.holders("/only-copy")
    page.log_in(login_link(fleet))
    version = re.search(r"GooseFS (\S+)", page.page.locator("footer").inner_text())[1]
    page.follow("Workers")

    wait_for_row(page, holder, "/s 3.00MB since start")
    wait_for_row(page, holder, "/s 1.00MB since start")
    assert all(f"Version {version}" in page.row(worker) and "Active" in page.row(worker) for worker in fleet.workers)

    fleet.cli("fsadmin", "worker", "drain", holder)
    wait_for_row(page, holder, "Draining 1.00MB of 1.00MB copied Clients may use it for")
    assert holder in page.main.get_by_role("rowheader").first.inner_text()
    wait_for_row(page, holder, "Drained Safe to stop")


def test_workers_show_failed_and_full_directories(page, start_local, tmp_path):
    good, failed = tmp_path / "good", tmp_path / "<b>not a directory" / "cache"
    failed.parent.write_text("")
    tier = "goosefs.worker.tieredstore.level0.dirs"
    cluster = start_local({f"{tier}.path": f"{good},{failed}", f"{tier}.quota": "4MB"})
    (tmp_path / "local").write_bytes(b"x" * 128 * KB)
    for number in range(32):
        if cluster.run("fs", "copyFromLocal", tmp_path / "local", f"/{number}", MUST_CACHE).returncode:
            break
    page.log_in(login_link(cluster))
    page.follow("Workers")

    page.reload_until("Full of unevictable data")
    assert "Out of service" in page.text() and str(failed) in page.text() and page.main.locator("b").count() == 0
    public = Visitor(cluster.ports["web"]).get("/workers").text
    assert "Out of service" in public and "Full of unevictable data" in public and str(tmp_path) not in public
