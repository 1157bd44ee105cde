"""Bucket names, addressing and listings."""

import itertools

import pyarrow
import pyarrow.dataset
import pyarrow.fs
import pytest

from s3.gateway import Upload, fails, listed, read
from stores.cluster import store_flags
from stores.s3 import REGION

KEYS = ["a b+c%", "a-1/x", "a-2", "a.txt", "a/b-c/d", "a/b/c", "a/e/", "a0", "b<&>\"'", "cr\r\n", "é/ü", "😀"]


def test_top_level_directories_are_buckets(s3, cluster, bucket):
    with fails("NoSuchBucket"):
        s3.put_object(Bucket="fresh", Key="k")
    s3.create_bucket(Bucket="fresh")
    with fails("BucketAlreadyOwnedByYou"):
        s3.create_bucket(Bucket="fresh")
    Upload(s3, "d/k", "fresh").put(1, b"1").complete()
    assert (cluster.store / "fresh/d/k").read_bytes() == b"1"
    pages = s3.get_paginator("list_buckets").paginate(MaxBuckets=1)
    assert list(pages.search("Buckets[].Name")) == [bucket.name, "data", "fresh"]
    assert s3.get_bucket_location(Bucket="fresh")["LocationConstraint"] is None
    with fails("BucketNotEmpty"):
        s3.delete_bucket(Bucket="fresh")
    s3.delete_object(Bucket="fresh", Key="d/k")
    s3.delete_bucket(Bucket="fresh")
    with fails("404"):
        s3.head_bucket(Bucket="fresh")
    for name in ["data", bucket.name]:
        with fails("AccessDenied"):
            s3.delete_bucket(Bucket=name)
        s3.head_bucket(Bucket=name)


def test_store_name_serves_only_the_mounted_prefix(start_cluster, connect, bucket, proxy):
    bucket.put_many({"in/a": b"1", "in/d/b": b"2", "inside": b"3"})
    s3 = connect(start_cluster(prefix="in/")).client()
    s3.put_object(Bucket=bucket.name, Key="in/new", Body=b"4")
    assert read(s3, "new") == read(s3, "in/new", bucket.name) == bucket.get("in/new") == b"4"
    assert listed(s3, bucket.name, Prefix="in/", Delimiter="/", MaxKeys=1) == (["in/a", "in/new"], ["in/d/"])
    assert listed(s3, bucket.name, Prefix="in/", StartAfter="z") == ([], [])
    proxy.clear()
    with fails("AccessDenied"):
        read(s3, "inside", bucket.name)
    with fails("AccessDenied"):
        listed(s3, bucket.name, Prefix="ins")
    with fails("NoSuchBucket"):
        read(s3, "k", "unmounted")
    assert proxy.requests() == []


def test_a_store_is_served_as_soon_as_it_is_mounted(start_local, connect, bucket, proxy):
    bucket.put_many({"first/k": b"1", "second/k": b"2"})
    cluster = start_local()
    s3 = connect(cluster).client()
    for name, refusal, content in [("first", "NoSuchBucket", b"1"), ("second", "AccessDenied", b"2")]:
        with fails(refusal):
            read(s3, f"{name}/k", bucket.name)
        cluster.cli("ns", "create", name, f"s3://{bucket.name}/{name}", *store_flags(proxy.endpoint))
        assert read(s3, f"{name}/k", bucket.name) == content


def test_directories_above_mounted_prefixes_exist(start_cluster, connect, bucket, proxy):
    bucket.put_many({"w/sales/a": b"1", "w/sales/b": b"1", "w/x/y/c": b"1", "w/secret": b"1", "z": b"1"})
    cluster = start_cluster(prefix="w/sales")
    cluster.mount("second", f"s3://{bucket.name}/w/x/y", proxy.endpoint)
    s3 = connect(cluster).client()
    proxy.clear()
    for key in ["w/", "w/x/"]:
        at = {"Bucket": bucket.name, "Key": key}
        s3.put_object(**at)
        s3.delete_object(**at)
        assert (s3.head_object(**at)["ContentLength"], s3.get_object_tagging(**at)["TagSet"]) == (0, [])
        with fails("404"):
            s3.head_object(Bucket=bucket.name, Key=key[:-1])
        with fails("PreconditionFailed"):
            s3.put_object(**at, IfNoneMatch="*")
        for change in [{"Metadata": {"a": "1"}}, {"Body": b"1"}]:
            with fails("AccessDenied"):
                s3.put_object(**at, **change)
    with fails("AccessDenied"):
        s3.put_object(Bucket=bucket.name, Key="w/other/")
    for prefix, found in [("", ["w/"]), ("w", ["w/"]), ("w/", ["w/sales/", "w/x/"]), ("w/sales", ["w/sales/"])]:
        assert listed(s3, bucket.name, Prefix=prefix, Delimiter="/", MaxKeys=1) == ([], found)
    assert proxy.requests() == []
    for size in [1, 2, 1000]:
        assert listed(s3, bucket.name, MaxKeys=size) == (["w/sales/a", "w/sales/b", "w/x/y/c"], [])
        assert listed(s3, bucket.name, Delimiter="l", MaxKeys=size) == (["w/x/y/c"], ["w/sal"])


def test_pyarrow_writes_a_dataset_below_a_mounted_prefix(start_cluster, connect, bucket):
    gateway = connect(start_cluster(prefix="warehouse/sales"))
    keys = {"access_key": gateway.key_id, "secret_key": gateway.secret}
    fs = pyarrow.fs.S3FileSystem(endpoint_override=gateway.url, region=REGION, **keys)
    table = pyarrow.table({"n": range(30), "part": [f"p{n % 3}" for n in range(30)]})
    path, options = (
        f"{bucket.name}/warehouse/sales/t",
        {"filesystem": fs, "format": "parquet", "partitioning": ["part"]},
    )
    for _overwrite in range(2):
        pyarrow.dataset.write_dataset(table, path, existing_data_behavior="delete_matching", **options)
    assert pyarrow.dataset.dataset(path, **options).to_table().sort_by("n") == table
    assert fs.get_file_info(f"{bucket.name}/warehouse").type == pyarrow.fs.FileType.Directory
    fs.delete_dir(path)
    assert bucket.keys() == []


# MinIO refuses or hides such keys.
@pytest.mark.moto
@pytest.mark.parametrize("hidden", ["d/a/b", "d/a/b/", "d/x//y", "d//y", "d/x/../y", "d/" + "n" * 256])
def test_a_listing_fails_instead_of_omitting_a_key(s3, bucket, hidden):
    others = ["d/0", "d/a", "d/x/k", "d/z", "e/k"]
    bucket.put_many(dict.fromkeys(others, b"1") | {hidden: b""})
    assert hidden in bucket.keys()
    queries = [{"Prefix": prefix} for prefix in [hidden.rstrip("/"), hidden, hidden.rpartition("/")[0] + "/", "d/", ""]]
    for query, size in itertools.product([*queries, {"StartAfter": hidden[:-1]}], [1000, 1]):
        with fails("InvalidRequest") as error:
            listed(s3, MaxKeys=size, **query)
        assert f'"{hidden}"' in str(error.value), query
    assert (listed(s3, Prefix="d/z"), listed(s3, Delimiter="/")) == ((["d/z"], []), ([], ["d/", "e/"]))
    assert listed(s3, StartAfter="d/y")[0] == ["d/z", "e/k"]
    bucket.delete(hidden)
    assert listed(s3)[0] == others


@pytest.mark.moto
def test_a_file_is_not_omitted_after_a_key_below_it_was_loaded(s3, bucket):
    bucket.put_many({"d/a": b"1", "d/a/b/k": b"1"})
    assert listed(s3, Prefix="d/a/b/")[0] == ["d/a/b/k"]
    with fails("InvalidRequest") as error:
        listed(s3, Prefix="d/")
    assert '"d/a' in str(error.value)


@pytest.mark.moto
def test_a_key_below_a_file_is_found_on_any_page(s3, bucket):
    bucket.put_many({"a": b"1", "a/b": b"1"} | {f"a-{n:02}": b"1" for n in range(60)})
    with fails("InvalidRequest") as error:
        listed(s3, MaxKeys=2)
    assert '"a/b"' in str(error.value)
    assert listed(s3, Delimiter="/", MaxKeys=2) == (bucket.keys()[:-1], ["a/"])
    s3.delete_object(Bucket="data", Key="a/b")
    assert listed(s3)[0] == bucket.keys()


@pytest.mark.moto
def test_markers_of_other_tools_are_listed_and_can_be_deleted(s3, bucket):
    keys = ["a", "a.txt", "a/k", "b/k", "b_$folder$"]
    bucket.put_many(dict.fromkeys(keys, b""))
    for size in [1000, 1]:
        assert listed(s3, MaxKeys=size) == (keys, [])
        assert listed(s3, Delimiter="/", MaxKeys=size) == (["a", "a.txt", "b_$folder$"], ["a/", "b/"])
    for key in keys:
        assert read(s3, key) == b""
        s3.delete_object(Bucket="data", Key=key)
        with fails("NoSuchKey"):
            read(s3, key)
    assert (listed(s3, Delimiter="/"), bucket.keys()) == (([], []), [])


def test_root_store_name_does_not_reach_namespaces(start_local, connect, bucket, proxy, tmp_path):
    bucket.put_many({"a": b"1", "z/b": b"2"})
    settings = dict(flag.split("=") for flag in store_flags(proxy.endpoint)[1::2])
    cluster = start_local(settings, arguments=["--root-ufs", f"s3://{bucket.name}/"])
    (tmp_path / "other").mkdir()
    (tmp_path / "other/k").touch()
    cluster.cli("ns", "create", "other", tmp_path / "other")
    s3 = connect(cluster).client()
    Upload(s3, "pending", bucket.name).put(1, b"1")
    assert listed(s3, bucket.name, MaxKeys=1) == (["a", "z/b"], [])
    with fails("AccessDenied"):
        read(s3, "other/k", bucket.name)
    assert bucket.keys() == ["a", "z/b"]
    bucket.put("other/hidden")
    with fails("InvalidRequest") as error:
        listed(s3, bucket.name)
    assert '"other/hidden"' in str(error.value)


def test_virtual_host_addressing(start_cluster, connect):
    gateway = connect(start_cluster({"goosefs.proxy.s3.domains": "s3.test"}))
    assert gateway.request("PUT", "/healthz", b"1", {"Host": "data.s3.test:9211"}).status == 200
    assert gateway.request("GET", "/data/healthz", headers={"Host": "s3.test"}).body == b"1"


@pytest.mark.parametrize(("operation", "marker"), [("list_objects", "Marker"), ("list_objects_v2", "StartAfter")])
def test_listings_match_a_sorted_list(start_local, connect, operation, marker):
    gateway = connect(start_local())
    s3 = gateway.client()
    s3.create_bucket(Bucket="data")
    for key in KEYS:
        s3.put_object(Bucket="data", Key=key)
    prefixes = ["", "a", "a/", "a/b", "a/e/", "a0/", "a//", "../", "/"]
    for prefix, delimiter, after, size in itertools.product(prefixes, ["", "/", "-"], ["", "a/b-d"], [1, 1000]):
        keys, groups = [], set()
        for key in sorted(key for key in KEYS if key.startswith(prefix) and key > after):
            if delimiter and delimiter in key[len(prefix) :]:
                groups.add(key[: key.index(delimiter, len(prefix)) + 1])
            else:
                keys.append(key)
        query = {"Prefix": prefix, "Delimiter": delimiter, "MaxKeys": size, marker: after}
        assert listed(s3, "data", operation, **query) == (keys, sorted(it for it in groups if it > after)), query
    assert b"<Key>cr&#xD;&#xA;</Key>" in gateway.request("GET", "/data").body


def test_a_control_character_in_a_key_is_written_as_a_reference(gateway):
    assert gateway.request("PUT", "/data/a%01b", b"1").status == 200
    assert b"<Key>a&#x1;b</Key>" in gateway.request("GET", "/data").body


def test_pages_hold_at_most_1000_keys(start_local, connect):
    cluster = start_local()
    (cluster.store / "data").mkdir()
    for n in range(2000):
        (cluster.store / f"data/{n}").touch()
    pages = connect(cluster).client().get_paginator("list_objects_v2").paginate(Bucket="data", MaxKeys=5000)
    keys = sorted(map(str, range(2000)))
    assert [[it["Key"] for it in page["Contents"]] for page in pages] == [keys[:1000], keys[1000:]]
