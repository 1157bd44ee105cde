"""DeleteObjects: its cost in store requests, its errors, and concurrent changes."""

import concurrent.futures

import pytest

from s3.gateway import Endpoint, fails, listed, proxy_process, read, restart

pytestmark = pytest.mark.shared_cluster

LAYOUTS = {
    "one directory": lambda n: f"t/{n:04}",
    "100 directories": lambda n: f"t/p={n % 100:02}/{n:04}",
    "1000 directories": lambda n: f"t/{n % 10}/{n:04}/k",
}


def delete(s3, keys):
    """Returns the error code of each key that was not deleted."""
    result = s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in keys]})
    errors = {it["Key"]: it["Code"] for it in result.get("Errors", [])}
    assert [it["Key"] for it in result.get("Deleted", [])] == [key for key in keys if key not in errors]
    return errors


@pytest.mark.parametrize("is_loaded", [False, True])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_thousand_keys_take_two_round_trips(s3, cluster, bucket, proxy, layout, is_loaded):
    keys = [LAYOUTS[layout](n) for n in range(1000)]
    bucket.put_many(dict.fromkeys([*keys, "kept"], b"1"))
    if is_loaded:
        assert len(listed(s3)[0]) == 1001
    proxy.clear()
    # These keys fill two requests of 32 KiB.
    with concurrent.futures.ThreadPoolExecutor(1) as pool, proxy.hold("DeleteObjects") as held:
        deleting = pool.submit(delete, s3, keys)
        held.wait(2)
    assert deleting.result() == {}
    assert [it.operation for it in proxy.requests()] == ["DeleteObjects"] * 2 + ["ListObjects"] * is_loaded
    assert "/data/t" not in cluster.cli("fs", "ls", "/data")
    assert (listed(s3, Delimiter="/"), bucket.keys()) == ((["kept"], []), ["kept"])


def test_emptied_directories_among_many_keys_take_bounded_requests(s3, bucket, proxy):
    keys = [f"t/{n:02}a/k" for n in range(10)]
    others = [f"t/{n:02}b/{other}" for n in range(10) for other in range(101)]
    bucket.put_many(dict.fromkeys(keys + others, b""))
    listed(s3)
    proxy.clear()
    assert delete(s3, keys) == {}
    assert len(proxy.requests()) == 7
    assert listed(s3, Prefix="t/", Delimiter="/") == ([], [f"t/{n:02}b/" for n in range(10)])


def test_each_key_has_its_users_permissions(cluster, connect, bucket):
    bucket.put_many({f"{name}/{key}": b"" for name in ["open", "closed"] for key in ["known", "new", "d/new"]})
    for name, mode in [("open", "777"), ("closed", "755")]:
        cluster.cli("fs", "stat", f"/data/{name}/known")
        cluster.cli("fs", "chmod", mode, f"/data/{name}")
    ann = connect(cluster, "ann").client()
    ann.put_object(Bucket="data", Key="open/own")
    denied = sorted(set(bucket.keys()) - {"open/known", "open/new", "open/own"})
    errors = delete(ann, [*bucket.keys(), "closed/missing", "a//b"])
    assert errors == dict.fromkeys(denied, "AccessDenied") | {"a//b": "InvalidArgument"}
    assert bucket.keys() == denied


def test_a_read_only_namespace_deletes_nothing(start_cluster, connect, bucket):
    bucket.put_many({"d/": b"", "d/k": b""})
    s3 = connect(start_cluster(flags=["--readonly"])).client()
    assert sorted(delete(s3, ["d/", "d/k"])) == bucket.keys() == ["d/", "d/k"]


def test_a_key_that_the_store_refuses_stays(s3, bucket, proxy):
    for key in ["d/a", "d/b"]:
        s3.put_object(Bucket="data", Key=key, Body=b"1")
    bucket.delete("d/a")
    refusal = b"<Error><Key>d/b</Key><Code>AccessDenied</Code><Message>locked</Message></Error>"
    with proxy.respond("DeleteObjects", body=b"<DeleteResult>" + refusal + b"</DeleteResult>"):
        assert delete(s3, ["d/a", "d/b"]) == {"d/b": "AccessDenied"}
    with proxy.refuse("DeleteObjects"):
        assert delete(s3, ["d/b"]) == {"d/b": "AccessDenied"}
    with fails("NoSuchKey"):
        read(s3, "d/a")
    assert read(s3, "d/b") == b"1"
    with proxy.refuse("DeleteObjects", status=503, code="SlowDown", times=1):
        assert delete(s3, ["d/b"]) == {}
    assert bucket.keys() == []


def test_cached_knowledge_does_not_decide_what_is_deleted(start_cluster, connect, bucket):
    s3 = connect(start_cluster(flags=["--freshness", "never"])).client()
    for key in ["rewritten", "was-file"]:
        s3.put_object(Bucket="data", Key=key, Body=b"ours")
    assert listed(s3)[0] == ["rewritten", "was-file"]
    bucket.delete("was-file")
    bucket.put_many({"rewritten": b"theirs", "unknown": b"1", "was-file/k": b"1"})
    assert delete(s3, ["rewritten", "unknown", "was-file/k"]) == {}
    assert bucket.keys() == []


def test_unpersisted_files_are_deleted_beside_stored_ones(start_cluster, connect, bucket):
    bucket.put("d/stored")
    s3 = connect(start_cluster(flags=["--wPolicy", "MUST_CACHE"])).client()
    s3.put_object(Bucket="data", Key="d/e/cached", Body=b"1")
    assert delete(s3, listed(s3)[0]) == {}
    assert (listed(s3, Delimiter="/"), bucket.keys()) == (([], []), [])


@pytest.mark.parametrize("is_write_first", [False, True])
def test_a_write_during_the_delete_agrees_with_the_store(s3, bucket, proxy, is_write_first):
    s3.put_object(Bucket="data", Key="d/k", Body=b"old")
    with proxy.hold("DeleteObjects", after=not is_write_first) as held, concurrent.futures.ThreadPoolExecutor() as pool:
        deleted = pool.submit(delete, s3, ["d/k"])
        held.wait()
        s3.put_object(Bucket="data", Key="d/k", Body=b"new")
        held.release()
        assert deleted.result() == {}
    if is_write_first:
        assert bucket.keys() == []
        with fails("NoSuchKey"):
            read(s3, "d/k")
    else:
        assert read(s3, "d/k") == bucket.get("d/k") == b"new"


def test_an_earlier_listing_does_not_bring_a_key_back(s3, bucket, proxy):
    bucket.put_many({"k": b"1", "kept": b"1"})
    with proxy.hold("ListObjects", after=True, times=1) as held, concurrent.futures.ThreadPoolExecutor() as pool:
        listing = pool.submit(listed, s3)
        held.wait()
        assert delete(s3, ["k"]) == {}
        held.release()
        assert listing.result()[0] == ["kept"]
    with fails("404"):
        s3.head_object(Bucket="data", Key="k")


@pytest.mark.own_cluster
def test_a_delete_survives_a_restart_of_the_master(cluster, gateway, s3, bucket, proxy):
    keys = ["d/a", "d/b"]
    for key in keys:
        s3.put_object(Bucket="data", Key=key, Body=b"1")
    with proxy_process(cluster, cluster.address) as (_, port), concurrent.futures.ThreadPoolExecutor() as pool:
        second = Endpoint(port, gateway.key_id, gateway.secret).client()
        with proxy.hold("DeleteObjects", after=True, times=1) as held:
            deleted = pool.submit(delete, second, keys)
            held.wait()
            s3 = restart(cluster)
        assert deleted.result() == {}
    with fails("404"):
        s3.head_object(Bucket="data", Key="d/a")
    assert (listed(s3, Delimiter="/"), bucket.keys()) == (([], []), [])
