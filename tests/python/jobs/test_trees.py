"""Jobs that copy, move, persist, free, replicate and change the attributes of trees."""

import pathlib
import random

import pytest

from conftest import eventually
from jobs.conftest import MUST_CACHE, counts, run_job, start_job

FILES = {"_SUCCESS": b"", "a": b"first", "sub/b": b"second"}
COPY = ("fs", "distributedCp", "/data/in", "/data/out")
MOVE = ("fs", "distributedMv", "/data/in", "/data/out")
SOURCE = pathlib.Path(__file__)


@pytest.fixture(autouse=True)
def source_objects(bucket):
    bucket.put_many({f"in/{name}": data for name, data in FILES.items()})


def files(bucket, prefix):
    return {key.removeprefix(prefix): data for key, data in bucket.contents(prefix).items() if not key.endswith("/")}


def test_a_copy_keeps_other_content_and_publishes_its_marker_last(cluster, bucket):
    bucket.put("in/a", FILES["a"], ContentType="text/csv")
    bucket.put("out/a", b"other")
    job = run_job(cluster, *COPY, status="FAILED")
    assert "--overwrite" in job["failures"][0]["reason"]
    assert files(bucket, "out/") == {"a": b"other", "sub/b": b"second"}
    assert counts(run_job(cluster, *COPY, "--overwrite")) == (2, 1, 0)
    assert files(bucket, "out/") == files(bucket, "in/") == FILES
    assert bucket.head("out/a")["ContentType"] == "text/csv"
    assert "overlap" in cluster.run(*COPY[:3], "/data/in/sub").stderr
    assert "mkdir" in cluster.run(*MOVE[:3], "/mistyped/out").stderr


def test_a_move_between_stores_takes_unpersisted_files_and_empty_directories(cluster, bucket):
    large = random.Random(2).randbytes(9 << 20)
    bucket.put_many({"in/empty/": b"", "in/large": large})
    cluster.cli("fs", "cp", SOURCE.as_uri(), "/data/in/cached", MUST_CACHE)
    cluster.cli("fs", "chmod", "700", "/data/in/sub")
    assert counts(run_job(cluster, *MOVE[:3], "/moved")) == (5, 0, 0)
    expected = FILES | {"large": large, "cached": SOURCE.read_bytes()}
    assert all((cluster.store / "moved" / name).read_bytes() == data for name, data in expected.items())
    assert "mode: 700" in cluster.cli("fs", "stat", "/moved/sub")
    cluster.cli("fs", "test", "-d", "/moved/empty")
    assert bucket.keys() == []


def test_a_move_keeps_a_source_that_is_unverified_or_was_overwritten(cluster, bucket, proxy):
    with proxy.refuse("GetObject", "out/sub/b"), proxy.hold("GetObject", "out/a") as verification:
        job_id = start_job(cluster, *MOVE, "--overwrite")
        verification.wait()
        bucket.put("in/a", b"newer")
        verification.release()
        assert counts(run_job(cluster, "job", "wait", job_id, status="FAILED")) == (0, 1, 2)
    assert files(bucket, "in/") == FILES | {"a": b"newer"}
    run_job(cluster, "job", "retry", job_id)
    assert (files(bucket, "out/"), bucket.keys("in/")) == (FILES | {"a": b"newer"}, [])


def test_a_move_keeps_a_source_whose_copy_is_replaced_during_verification(cluster, bucket, proxy):
    with proxy.hold("GetObject", "out/a", after=True) as verification:
        job_id = start_job(cluster, *MOVE)
        verification.wait()
        bucket.put("out/a", b"foreign")
    run_job(cluster, "job", "wait", job_id, status="FAILED")
    assert (bucket.get("in/a"), bucket.get("out/a")) == (FILES["a"], b"foreign")


@pytest.mark.parametrize("writer", ["goosefs", "another program"])
def test_a_move_keeps_a_directory_that_gains_a_file_and_advises_a_retry(cluster, bucket, proxy, writer):
    with proxy.hold("PutObject", "out/_SUCCESS") as last_file:
        job_id = start_job(cluster, *MOVE)
        last_file.wait()
        if writer == "goosefs":
            cluster.cli("fs", "cp", SOURCE.as_uri(), "/data/in/late", MUST_CACHE)
        else:
            bucket.put("in/late", SOURCE.read_bytes())
    (failure,) = run_job(cluster, "job", "wait", job_id, status="FAILED")["failures"]
    assert failure["path"] == "/data/in" and "retry the job" in failure["reason"]
    run_job(cluster, "job", "retry", job_id)
    assert (bucket.get("out/late"), bucket.keys("in/")) == (SOURCE.read_bytes(), [])


def test_free_spares_the_only_copy_and_persist_reports_a_conflict(cluster, bucket):
    for name in ["x", "y"]:
        cluster.cli("fs", "cp", SOURCE.as_uri(), f"/data/{name}", MUST_CACHE)
    bucket.put("y", b"foreign")
    job = run_job(cluster, "job", "persist", "/data", status="FAILED")
    assert counts(job) == (1, 0, 1) and bucket.get("x") == SOURCE.read_bytes()
    assert counts(run_job(cluster, "job", "free", "/data")) == (1, 1, 0)
    assert cluster.cli("fs", "cat", "/data/y") == SOURCE.read_text()


def test_replication_is_repaired_after_a_worker_is_lost(fleet):
    def await_copies(*expected):
        paths = ["/data/in/a", "/data/in/only"]
        eventually(lambda: tuple(len(fleet.holders(path)) for path in paths) == expected, 60, f"{expected} copies")

    fleet.cli("fs", "ls", "/data/in")
    fleet.cli("fs", "cp", SOURCE.as_uri(), "/data/in/only", MUST_CACHE)
    await_copies(0, 1)
    [writer] = fleet.holders("/data/in/only")
    fleet.cli("fs", "setReplication", "-R", "--min", 2, "/data/in")
    await_copies(2, 2)
    fleet.kill_worker(writer)
    await_copies(2, 2)
    fleet.cli("fs", "setReplication", "-R", "--min", 0, "--max", 1, "/data/in")
    await_copies(1, 2)
    assert fleet.cli("fs", "cat", "/data/in/only") == SOURCE.read_text()


@pytest.mark.full
def test_recursive_chmod_of_more_inodes_than_one_log_entry_holds(cluster):
    top = cluster.store / "big"
    for directory in range(11):
        (top / str(directory)).mkdir(parents=True)
        for number in range(1000):
            (top / str(directory) / str(number)).touch()
    cluster.cli("fs", "chmod", "-R", "750", "/big")
    assert {path.stat().st_mode & 0o777 for path in [top, *top.rglob("*")]} == {0o750}
    assert cluster.cli("fs", "ls", "-R", "/big").count("rwxr-x---") == 11_011
