"""The round trips of a small rename or delete, and another program's writes between them."""

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import eventually
from freshness.support import names
from freshness.test_requests import requests
from stores.quirks import CONDITIONS_ENFORCED, enforce_conditions

only_enforcing = pytest.mark.parametrize("is_enforcing", [True], ids=["enforcing"])


@pytest.fixture(params=[False, True], ids=["ignoring", "enforcing"])
def is_enforcing(request):
    """Whether the store enforces the conditions of copies and deletes."""
    return request.param


@pytest.fixture
def cluster(start_cluster, bucket, proxy, is_enforcing):
    """Knows the file /data/source, and rechecks nothing."""
    if is_enforcing:
        enforce_conditions(proxy, bucket)
    cluster = start_cluster(flags=["--freshness", "1h"] + [CONDITIONS_ENFORCED] * is_enforcing)
    bucket.put("source", b"ours")
    assert names(cluster, "/data") == ["source"]
    proxy.clear()
    return cluster


def start_rename(cluster):
    return cluster.spawn("fs", "mv", "/data/source", "/data/target")


def check_rounds(proxy, start, rounds):
    """Checks that the command which `start` spawns succeeds after exactly these groups of parallel requests."""
    proxy.clear()
    holds = [proxy.hold(times=len(expected)) for expected in rounds]
    command = start()
    for held, expected in zip(holds, rounds, strict=True):
        with held:
            assert sorted(f"{it.operation} {it.keys[0]}" for it in held.wait(len(expected))) == expected
    assert command.wait() == 0
    assert len(proxy.requests()) == sum(map(len, rounds))


def start_directory_rename(cluster):
    return cluster.spawn("fs", "mv", "/data/d", "/data/e")


def load_directory(cluster, bucket):
    bucket.put("d/f", b"ours")
    assert names(cluster, "/data", "-f") == ["d", "source"]
    assert names(cluster, "/data/d") == ["f"]


def test_the_round_trips_of_a_rename(cluster, bucket, proxy, is_enforcing):
    rounds = [
        ["HeadObject source", "HeadObject target", "ListObjects target/"],
        *([] if is_enforcing else [["HeadObject source", "HeadObject target"]]),
        ["CopyObject target"],
        ["HeadObject source"],
        ["DeleteObjects source"],
    ]
    check_rounds(proxy, lambda: start_rename(cluster), rounds)
    assert bucket.contents() == {"target": b"ours"}


def test_a_renamed_object_keeps_its_storage_class_and_headers(cluster, bucket):
    bucket.put("source", b"ours", StorageClass="REDUCED_REDUNDANCY", Metadata={"a": "b"})
    assert start_rename(cluster).wait() == 0
    assert bucket.head("target")["StorageClass"] == "REDUCED_REDUNDANCY"
    assert bucket.head("target")["Metadata"] == {"a": "b"}


@only_enforcing
def test_a_rename_looks_again_after_a_wait(cluster, bucket, proxy):
    with proxy.hold("ListObjects", "target/", times=1) as held:
        command = start_rename(cluster)
        held.wait()
        eventually(lambda: [it.status for it in proxy.requests("HeadObject", "source")] == [200])
        bucket.put("source", b"theirs")
        expiry = time.monotonic() + 3
        eventually(lambda: time.monotonic() > expiry)
    assert command.wait() == 0
    assert bucket.contents() == {"target": b"theirs"}


def test_the_round_trips_of_a_directory_rename(cluster, bucket, proxy, is_enforcing):
    load_directory(cluster, bucket)
    rounds = [
        ["HeadObject d_$folder$", "HeadObject e", "ListObjects d/", "ListObjects e/"],
        # The listings of an unknown store may lag, so a marker that they omit is looked up.
        ["HeadObject d/"],
        *([] if is_enforcing else [["ListObjects e/"]]),
        ["HeadObject d/f"],
        ["CopyObject e/f"],
        ["HeadObject e/f", "ListObjects d/"],
        ["DeleteObjects d/f"],
    ]
    check_rounds(proxy, lambda: start_directory_rename(cluster), rounds)
    assert bucket.contents() == {"source": b"ours", "e/f": b"ours"}


@pytest.mark.parametrize("name", ["f", "new"])
def test_a_directory_rename_includes_what_another_client_wrote_during_its_lookups(cluster, bucket, proxy, mount, name):
    load_directory(cluster, bucket)
    with proxy.hold("ListObjects", "d/", after=True, times=1) as held:
        command = start_directory_rename(cluster)
        held.wait()
        (mount / "d" / name).write_bytes(b"newer")
    assert command.wait() == 0
    assert bucket.contents() == {"source": b"ours", "e/f": b"ours"} | {f"e/{name}": b"newer"}


def test_a_directory_rename_keeps_a_target_written_after_its_first_lookups(cluster, bucket, proxy):
    load_directory(cluster, bucket)
    with proxy.hold(after=True) as held:
        command = start_directory_rename(cluster)
        held.wait(4)
        bucket.put("e/f", b"theirs")
    assert command.wait() != 0
    assert bucket.contents() == {"source": b"ours", "d/f": b"ours", "e/f": b"theirs"}


def test_the_removal_of_an_empty_directory_lists_it_once(bucket, proxy, mount):
    (mount / "d").mkdir()
    proxy.clear()
    (mount / "d").rmdir()
    assert requests(proxy) == "1H 1L 1D"
    assert bucket.keys() == ["source"]


@pytest.mark.parametrize("key", ["source", "target"])
def test_a_rename_keeps_an_object_written_after_its_first_lookups(cluster, bucket, proxy, key):
    with proxy.hold(after=True) as held:
        command = start_rename(cluster)
        held.wait(3)
        bucket.put(key, b"theirs")
    assert command.wait() != 0
    assert bucket.contents() == {"source": b"ours", key: b"theirs"}


def test_a_rename_takes_the_version_that_another_client_wrote_during_its_lookups(cluster, bucket, proxy, mount):
    with proxy.hold(after=True, times=3) as held:
        command = start_rename(cluster)
        held.wait(3)
        (mount / "source").write_bytes(b"newer")
    assert command.wait() == 0
    assert bucket.contents() == {"target": b"newer"}


@pytest.mark.parametrize("key", ["target", "target/file"])
def test_a_rename_does_not_reuse_the_lookups_of_an_earlier_call(cluster, bucket, proxy, key):
    with proxy.refuse("CopyObject"):
        assert start_rename(cluster).wait() != 0
    bucket.put(key, b"ours")
    with pytest.raises(Exception, match="exists"):
        cluster.client().rename("/data/source", "/data/target")
    assert bucket.keys() == ["source", key]


def test_a_mount_renames_over_an_unknown_object(bucket, mount):
    assert not (mount / "target").exists()
    bucket.put("target", b"theirs")
    (mount / "source").rename(mount / "target")
    assert bucket.contents() == {"target": b"ours"}


def test_requests_of_a_rename_over_a_known_file(bucket, proxy, mount, is_enforcing):
    (mount / "target").write_bytes(b"old")
    proxy.clear()
    (mount / "source").rename(mount / "target")
    assert requests(proxy) == ("3H 1C 1D" if is_enforcing else "5H 1C 1D")
    assert bucket.contents() == {"target": b"ours"}


@pytest.mark.parametrize("key", ["source", "target"])
def test_a_rename_over_a_file_keeps_an_object_written_after_its_lookups(bucket, proxy, mount, key):
    (mount / "target").write_bytes(b"old")
    with ThreadPoolExecutor(1) as pool, proxy.hold("HeadObject", after=True, times=2) as held:
        rename = pool.submit((mount / "source").rename, mount / "target")
        held.wait(2)
        bucket.put(key, b"theirs")
    assert isinstance(rename.exception(), OSError)
    assert bucket.contents() == {"source": b"ours", "target": b"old"} | {key: b"theirs"}


def start_delete(cluster):
    return cluster.spawn("fs", "rm", "/data/source")


def rewrite_in_a_later_second(bucket, data):
    """Writes the object `source` with a later time than any that GooseFS knows for it."""
    now = time.time()

    def rewrite():
        bucket.put("source", data)
        return bucket.head("source")["LastModified"].timestamp() > now

    eventually(rewrite)


@pytest.fixture(params=["listed", "written"])
def known_source(request, cluster, proxy):
    """GooseFS knows the time of a listed object, but only estimates that of its own write."""
    if request.param == "written":
        (request.getfixturevalue("mount") / "source").write_bytes(b"ours")
        proxy.clear()


def test_the_round_trips_of_a_delete(cluster, bucket, proxy, known_source, is_enforcing):
    rounds = [*([] if is_enforcing else [["HeadObject source"]]), ["DeleteObjects source"]]
    check_rounds(proxy, lambda: start_delete(cluster), rounds)
    assert bucket.keys() == [] and names(cluster, "/data") == []


@only_enforcing
def test_a_delete_takes_a_version_that_was_written_before_the_call(cluster, bucket, proxy):
    bucket.put("source", b"theirs")
    rounds = [["DeleteObjects source"], ["HeadObject source"], ["DeleteObjects source"]]
    check_rounds(proxy, lambda: start_delete(cluster), rounds)
    assert bucket.keys() == [] and names(cluster, "/data") == []


def test_a_delete_succeeds_if_the_object_is_already_gone(cluster, bucket, proxy, is_enforcing):
    bucket.delete("source")
    assert start_delete(cluster).wait() == 0
    assert requests(proxy) == ("1D" if is_enforcing else "1H") and names(cluster, "/data") == []


@pytest.mark.parametrize("is_executed", [False, True])
def test_a_delete_is_repeated_after_a_failure(cluster, bucket, proxy, known_source, is_executed):
    with proxy.refuse("DeleteObjects", status=500, code="InternalError", times=1, after=is_executed):
        assert start_delete(cluster).wait() == 0
    assert bucket.keys() == [] and names(cluster, "/data") == []


@pytest.mark.parametrize("data", [b"theirs", b"ours"])
def test_a_repeated_delete_keeps_an_object_written_after_its_first_attempt(
    cluster, bucket, proxy, known_source, is_enforcing, data
):
    held = proxy.hold("DeleteObjects", after=True)
    command = start_delete(cluster)
    held.wait()
    rewrite_in_a_later_second(bucket, data)
    held.discard()
    # Without a first lookup, the call cannot tell that the object is newer than itself.
    assert command.wait() == (1 if is_enforcing else 0)
    assert bucket.contents() == {"source": data}
    assert len(proxy.requests("DeleteObjects")) == 1
    if is_enforcing:
        assert start_delete(cluster).wait() == 0
        assert bucket.keys() == []


@only_enforcing
def test_a_repeated_delete_of_an_unexpected_version_keeps_a_third_one(cluster, bucket, proxy):
    bucket.put("source", b"second")
    held = proxy.hold("DeleteObjects", after=True, skip=1)
    command = start_delete(cluster)
    held.wait()
    bucket.put("source", b"third")
    held.discard()
    assert command.wait() == 0
    assert bucket.contents() == {"source": b"third"}


@only_enforcing
def test_a_delete_whose_caller_has_left_takes_no_other_version(cluster, bucket, proxy):
    with proxy.hold("DeleteObjects", times=1) as held:
        command = start_delete(cluster)
        held.wait()
        command.kill()
        command.wait()
        bucket.put("source", b"theirs")
        # The master has noticed the closed connection by the time that it has served another command.
        assert names(cluster, "/data") == ["source"]
    # A rename waits until the delete has ended.
    assert start_rename(cluster).wait() == 0
    assert bucket.contents() == {"target": b"theirs"}


def test_a_killed_rm_on_a_mount_keeps_a_later_object(cluster, bucket, proxy, mount, is_enforcing):
    with proxy.hold("DeleteObjects" if is_enforcing else "HeadObject", "source", times=1) as held:
        command = subprocess.Popen(["rm", mount / "source"])
        held.wait()
        command.kill()
        command.wait()
        bucket.put("source", b"theirs")
        # The master has received the mount's request to stop by the time that it has served another command.
        assert names(cluster, "/data") == ["source"]
    # A rename waits until the delete has ended.
    assert start_rename(cluster).wait() == 0
    assert bucket.contents() == {"target": b"theirs"}


@only_enforcing
@pytest.mark.parametrize("rewrite", [None, b"theirs", b"ours"])
def test_a_delete_resumes_after_a_crash_and_keeps_a_later_object(cluster, bucket, proxy, rewrite):
    held = proxy.hold("DeleteObjects")
    command = start_delete(cluster)
    held.wait()
    command.kill()
    cluster.kill()
    held.discard()
    if rewrite:
        rewrite_in_a_later_second(bucket, rewrite)
    cluster.start()
    assert (start_rename(cluster).wait() == 0) == bool(rewrite)
    assert bucket.contents() == ({"target": rewrite} if rewrite else {})
