"""Rechecks add up across the directories of a tree. A restart makes every entry due, as the end of the bound does."""

import contextlib
import getpass
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import eventually
from freshness.paths import CachingMount, Gateway, Gfs, Official, Package
from freshness.support import known, metric
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, proxy_process
from spark.connectors import accelerated
from spark.gateway import Job, Jvm
from stores.cluster import Cluster
from stores.listings import Computed, Listed, freeze, serve

SHAPES = {
    "flat": lambda number: f"{number:06}",
    "classes": lambda number: f"class-{number // 5:06}/{number % 5}",
    "deep": lambda number: "/".join(f"{number // 2:04}") + f"/raw/{number % 2}",
    "hive": lambda number: f"year={number // 360}/month={number // 30 % 12}/day={number // 3 % 10}/part-{number % 3}",
}
LOOKUPS_PER_LISTING = 13
DEFAULT_FRESHNESS_SECONDS = 60
OBJECT_HEADERS = {"Content-Length": "1", "ETag": Listed("").etag, "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}


def tree(shape, files, top="t"):
    return sorted(f"{top}/{SHAPES[shape](number)}" for number in range(files))


def shuffled(keys):
    return random.Random(0).sample(keys, len(keys))


def compute(proxy, objects):
    serve(proxy, objects)
    proxy.respond("HeadObject", "t/*", headers=OBJECT_HEADERS)


def pages(proxy):
    """Leaves out the small listing with which a master tests the order of an unknown server."""
    return proxy.requests("ListObjects", where=lambda request: request.query["max-keys"] == "1000")


def expire(cluster, proxy):
    cluster.restart()
    proxy.clear()
    return Official(cluster)


def load(cluster, proxy, keys):
    compute(proxy, [Listed(key) for key in keys])
    cluster.cli("fs", "loadMetadata", "-R", "/data")


@pytest.mark.parametrize("shape, readers", [("flat", 1), ("classes", 1), ("deep", 1), ("hive", 8)])
def test_a_shuffled_epoch_is_rechecked_by_a_few_pages(cluster, proxy, shape, readers):
    keys = tree(shape, 1500)
    load(cluster, proxy, keys)
    client = expire(cluster, proxy)
    with ThreadPoolExecutor(readers) as pool:
        assert all(pool.map(client.status, shuffled(keys)))
    assert len(proxy.requests()) <= 0.05 * len(keys)
    assert 2 <= len(pages(proxy)) <= 3


def test_a_sparse_reader_starts_no_listing_and_a_dense_one_only_that_of_its_range(cluster, proxy):
    keys = tree("classes", 6000)
    load(cluster, proxy, keys)
    client = expire(cluster, proxy)
    sample = shuffled(keys[::100])
    assert all(map(client.status, sample))
    assert [request.operation for request in proxy.requests()] == ["HeadObject"] * len(sample)

    assert all(map(client.status, keys[3000:3200]))
    eventually(lambda: len(pages(proxy)) >= 2, what="the page ahead of the reader")
    assert [it.query["start-after"] for it in pages(proxy)] == [keys[2999], keys[3999]]


def test_a_few_known_files_of_a_huge_tree_start_no_listing(cluster, proxy):
    objects = Computed(5_000_000, lambda number: f"t/{SHAPES['classes'](number)}")
    compute(proxy, objects)
    sample = [objects[number].key for number in range(0, len(objects), 100_000)]
    assert all(map(Official(cluster).status, sample))
    assert all(map(expire(cluster, proxy).status, sample))
    assert [request.operation for request in proxy.requests()] == ["HeadObject"] * len(sample)


def test_a_page_finds_outside_changes_in_directories_that_nobody_read(cluster, bucket, proxy):
    keys = tree("classes", 50)
    bucket.put_many(dict.fromkeys(keys, b"x"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    bucket.put_many({keys[30]: b"longer", f"{keys[35]}.added": b"x", "t/new/file": b"x"})
    for key in keys[44:]:
        bucket.client.delete_object(Bucket=bucket.name, Key=key)
    assert all(map(expire(cluster, proxy).status, keys[:20]))
    expected = {key: len(content) for key, content in bucket.contents().items()}
    eventually(lambda: {key: length for key, length in known(cluster).items() if length} == expected)


def test_a_lagging_page_undoes_no_change(cluster, bucket, proxy, s3):
    keys = tree("classes", 50)
    bucket.put_many(dict.fromkeys(keys, b"x"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    with freeze(proxy, bucket):
        for key in [keys[30], f"{keys[35]}.added", "t/new/file"]:
            s3.put_object(Bucket="data", Key=key, Body=b"written")
        client = expire(cluster, proxy)
        assert client.delete(keys[40])
        expected = known(cluster)
        assert all(client.status(key).length == len(content) for key, content in bucket.contents().items())
        assert proxy.requests("ListObjects", where=lambda request: request.query.get("prefix", "") == "")
        assert known(cluster) == expected


def test_one_stalled_page_does_not_hold_up_a_pass(cluster, bucket, proxy):
    keys = tree("classes", 60)
    bucket.put_many(dict.fromkeys(keys, b"x"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    client = expire(cluster, proxy)
    proxy.serves_hedges = True
    with proxy.hold("ListObjects", where=lambda request: request.query["max-keys"] == "1000", times=1) as stalled:
        assert all(map(client.status, keys))
        assert len(stalled.wait()) == 1 and len(pages(proxy)) == 2
    assert len(proxy.requests("HeadObject")) <= 2 * LOOKUPS_PER_LISTING


@pytest.mark.parametrize("fault, requests", [("hold", 2), ("refuse", 1)])
def test_lookups_keep_the_bound_while_a_page_fails(cluster, bucket, proxy, fault, requests):
    keys = tree("classes", 30)
    bucket.put_many(dict.fromkeys(keys, b"x"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    bucket.put(keys[LOOKUPS_PER_LISTING], b"longer")
    client = expire(cluster, proxy)
    proxy.serves_hedges = True
    with getattr(proxy, fault)("ListObjects") as listings:
        lengths = [client.status(key).length for key in keys[: LOOKUPS_PER_LISTING + 2]]
        assert len(listings.wait(requests)) == requests
    assert lengths[-3:] == [1, 6, 1]


def test_time_in_the_queue_of_the_leader_is_no_outage(cluster, bucket, proxy):
    keys = tree("classes", 24)
    bucket.put_many(dict.fromkeys(keys, b"x"))
    cluster.cli("fs", "loadMetadata", "-R", "/data")
    bucket.put_many(dict.fromkeys(keys, b"longer"))
    client = expire(cluster, proxy)
    cluster.cli("limit", "set", "--ns", "data", "--store-requests", 5)
    with ThreadPoolExecutor(len(keys)) as pool:
        assert {status.length for status in pool.map(client.status, keys)} == {6}
    assert metric(cluster, "FreshnessStaleAnswers") == 0


@pytest.mark.full
def test_pages_in_use_are_renewed_before_they_expire(start_cluster, proxy):
    cluster = start_cluster(flags=["--freshness", "10s"])
    keys = tree("classes", 200)
    load(cluster, proxy, keys)
    client = Official(cluster)
    proxy.clear()
    eventually(lambda: all(map(client.status, keys[::4])) and len(proxy.requests("ListObjects")) >= 2, 60)
    assert len(proxy.requests("HeadObject")) < LOOKUPS_PER_LISTING


class GroupClients(Cluster):
    """Runs commands and clients against a group of masters."""

    def __init__(self, group):
        super().__init__(group.directory)
        self.group = group

    @property
    def address(self):
        return self.group.addresses("rpc")


@pytest.fixture
def clients(group, bucket, proxy):
    with contextlib.closing(GroupClients(group)) as clients:
        clients.mount("data", f"s3://{bucket.name}/", proxy.endpoint)
        yield clients


@pytest.fixture
def readers(clients, tmp_path_factory):
    """For each access path, a function that returns the joined contents of some keys."""
    if reason := why_unavailable():
        pytest.skip(reason)

    def each(path):
        return lambda keys: b"".join(map(path.read, keys))

    def paths(keys):
        return [f"/data/{key}" for key in keys]

    def batch(keys):
        return b"".join(map(package.fs.cat(paths(keys)).get, paths(keys)))

    with contextlib.ExitStack() as stack:
        _, port = stack.enter_context(proxy_process(clients, clients.address))
        jvm = stack.enter_context(contextlib.closing(Jvm(tmp_path_factory.mktemp("jvm"), [])))
        package = Package(clients)
        yield {
            "command": lambda keys: clients.cli("fs", "cat", *paths(keys), text=False),
            "gateway": each(Gateway(Endpoint.create_key(clients.cli, port, getpass.getuser()).client())),
            "hadoop": each(
                Gfs(
                    stack.enter_context(
                        contextlib.closing(Job(jvm, f"gfs://{clients.address}/data", accelerated(clients.address)))
                    )
                )
            ),
            "mount": each(CachingMount(stack.enter_context(Mount(clients, lifetime=1800)))),
            "official": each(Official(clients)),
            "package": each(package),
            "batch": batch,
        }


@pytest.mark.full
def test_every_access_path_rechecks_by_pages_after_a_minute_and_a_failover(group, clients, readers, bucket, proxy):
    trees = {}
    for name in readers:
        for shape in ["flat", "deep", "hive"]:
            # The parent is never listed, so no page of one tree renews another.
            top = f"{name}-{shape}/t"
            trees[name, top] = shuffled(tree(shape, 60, top))
            bucket.put_many(dict.fromkeys(trees[name, top], b"x"))
            clients.cli("fs", "distributedLoad", f"/data/{top}")

    def fail_over():
        group.kill(group.leader())
        group.leader()
        time.sleep(CachingMount.cache_seconds)

    for content, make_due in {b"second": lambda: time.sleep(DEFAULT_FRESHNESS_SECONDS), b"third": fail_over}.items():
        bucket.put_many({keys[-1]: content for keys in trees.values()})
        make_due()
        for (name, top), keys in trees.items():
            proxy.clear()
            assert readers[name](keys) == b"x" * (len(keys) - 1) + content, top
            requests = proxy.requests(key=f"{top}/*", where=lambda it, changed=keys[-1]: it.key != changed)
            operations = [request.operation for request in requests]
            assert operations.count("ListObjects") == 1, f"{top}: {requests}"
            assert len(operations) <= 1.5 * LOOKUPS_PER_LISTING, f"{top}: {requests}"
