"""`fsadmin report savings`: its counts against a counting proxy, its estimates, and its history."""

import contextlib
import getpass
import json
import random

import pytest
from goosefs import WriteType

from conftest import Group, eventually
from freshness.support import INTERVAL, start_sync
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, local_port, read
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

MIB = 1 << 20
SAVE_INTERVAL = "goosefs.master.savings.save.interval"


def content(size):
    return random.Random(size).randbytes(size)


def report(cli, *flags):
    return json.loads(cli("fsadmin", "report", "savings", "--json", *flags))


def usage(cli, path="/data", *flags):
    return next((row for row in report(cli, *flags)["namespaces"] if row["path"] == path), {})


def await_usage(cli, expected, path="/data", tolerance=0):
    """Waits until the report has the counts that `expected` returns. Workers report once a second."""
    seen = {}

    def agrees():
        row = usage(cli, path)
        seen.update({key: (row.get(key, 0), count) for key, count in expected().items()})
        return all(got == pytest.approx(count, rel=tolerance) for got, count in seen.values())

    eventually(agrees, 30, ["(reported, expected)", seen])


def proxy_counts(proxy):
    requests = proxy.requests()
    methods = [request.method for request in requests]
    return {
        "storeRequests": len(requests),
        "storeGetRequests": len(proxy.requests("GetObject")),
        "storeHeadRequests": methods.count("HEAD"),
        "storeListRequests": len(proxy.requests("ListObjects")),
        "storeWriteRequests": methods.count("PUT") + methods.count("POST"),
        "storeDeleteRequests": methods.count("DELETE"),
        "storeReadBytes": sum(request.response_bytes for request in requests),
        "storeWriteBytes": sum(request.request_bytes for request in requests),
    }


def test_store_requests_and_bytes_agree_with_a_counting_proxy(start_cluster, bucket, proxy):
    cluster = start_cluster({INTERVAL: "1d"})
    fs, large = cluster.client(), content(24 * MIB)
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
    small = {f"small/{number}": content(50_000 + number) for number in range(20)}
    bucket.put_many(small | {"large": large, "random": large, "loaded": large[: 3 * MIB], "synced/a": b"a"})

    # Sequential and random reads, with their prefetch, and a retry.
    proxy.refuse("GetObject", "large", status=503, code="SlowDown", times=1)
    assert fs.read_file("/data/large") == large
    for offset in range(0, len(large), 5 * MIB):
        assert fs.read_range("/data/random", offset, 4096) == large[offset : offset + 4096]
    assert all(read(s3, key) == data for key, data in small.items())
    cluster.cli("fs", "load", "/data/loaded")
    # Requests of the master: rechecks, lookups, sync, and the copies and deletes of a rename.
    cluster.cli("ns", "setPolicy", "--freshness", "100ms", "data")
    eventually(lambda: fs.list_status("/data/small") and len(proxy.requests("ListObjects", "small/")) > 5)
    assert not fs.exists("/data/missing")
    start_sync(cluster, "/data/synced")
    fs.write_file("/data/out/through", large, write_type=WriteType.CacheThrough, recursive=True)
    fs.write_file("/data/out/async", b"later", write_type=WriteType.MustCache)
    cluster.cli("fs", "persist", "/data/out/async")
    cluster.cli("fs", "mv", "/data/out", "/data/moved")
    cluster.cli("fs", "rm", "/data/moved/async")

    assert all(count > 0 for key, count in proxy_counts(proxy).items() if key != "storeDeleteRequests")
    await_usage(cluster.cli, lambda: proxy_counts(proxy), tolerance=0.01)


def test_reads_are_counted_for_every_protocol(cluster, fs, bucket, proxy):
    data = content(2 * MIB)
    bucket.put("file", data)
    cluster.cli("fs", "load", "/data/file")
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
    counts = dict.fromkeys(["readBytes", "cachedBytes", "directBytes", "shortCircuitBytes"], 0)

    def expect(size, short_circuit):
        for key in counts:
            counts[key] += size if short_circuit or key != "shortCircuitBytes" else 0
        await_usage(cluster.cli, lambda: counts)

    # The first read of loaded data is no hit.
    counts["cachedBytes"] -= len(data)
    for _ in range(2):
        assert fs.read_file("/data/file") == data
        expect(len(data), short_circuit=False)
    assert cluster.cli("fs", "cat", "/data/file", text=False) == data
    expect(len(data), short_circuit=True)
    # A lease covers the whole block, but only the range counts.
    assert read(s3, "file", Range="bytes=1000-1099") == data[1000:1100]
    expect(100, short_circuit=True)
    assert usage(cluster.cli)["cacheShare"] == pytest.approx(1 - len(data) / counts["readBytes"])

    bucket.put("cold", b"x" * 1000)
    assert fs.read_file("/data/cold") == b"x" * 1000
    await_usage(cluster.cli, lambda: {"readBytes": counts["readBytes"] + 1000, "cachedBytes": counts["cachedBytes"]})


@pytest.mark.parametrize("options", ["", "ro,passthrough"])
def test_reads_through_a_mount_are_counted(cluster, bucket, options):
    if reason := why_unavailable():
        pytest.skip(reason)
    bucket.put("file", content(2 * MIB))
    cluster.cli("fs", "load", "/data/file")
    # The first read of loaded data is no hit.
    cluster.client().read_file("/data/file")
    with Mount(cluster, options=options) as mount:
        assert mount.sh("cat file | wc -c").strip() == str(2 * MIB)
        eventually(lambda: usage(cluster.cli)["cachedBytes"] >= 2 * MIB)
    # The mount's prefetch may read a part twice.
    assert usage(cluster.cli)["cachedBytes"] <= 4 * MIB + 1


def test_reads_that_fall_back_to_the_store_are_reported(start_group, bucket, proxy):
    group, data = start_group(), content(MIB).hex()
    bucket.put("file", data.encode())
    options = {"goosefs.underfs.s3.endpoint": proxy.endpoint, "goosefs.underfs.s3.region": REGION}
    options |= {"goosefs.underfs.s3.disable.dns.buckets": "true"}
    options |= {"s3a.accessKeyId": ACCESS_KEY, "s3a.secretKey": SECRET_KEY}
    group.run("ns", "create", "data", f"s3://{bucket.name}/", *(f"--secret={key}={it}" for key, it in options.items()))
    proxy.clear()
    group.processes["worker"].kill()

    settings = {f"goosefs.user.store.option.{key}": value for key, value in options.items()}
    assert group.run("fs", "cat", "/data/file", settings=settings) == data
    reads = {"readBytes": len(data), "fallbackBytes": len(data), "cachedBytes": 0}
    await_usage(group.run, lambda: proxy_counts(proxy) | reads)


def test_the_estimate_follows_the_prices_and_can_be_negative(start_cluster, bucket):
    prices = {"get": 1000, "list": 2000, "traffic": 1024, "cache": 0}
    settings = {f"goosefs.master.savings.price.{name}": price for name, price in prices.items()}
    cluster = start_cluster(settings | {"goosefs.master.savings.currency": "CNY"})
    fs = cluster.client()
    bucket.put("file", content(MIB))
    cluster.cli("fs", "load", "/data/file")
    await_usage(cluster.cli, lambda: {"storeGetRequests": 1})
    assert eventually(lambda: usage(cluster.cli)["estimate"]["saved"] < -2), "loaded and never read"

    for _ in range(20):
        fs.read_file("/data/file")
    await_usage(cluster.cli, lambda: {"readBytes": 20 * MIB, "directRequests": 20})
    row = usage(cluster.cli)
    bill = (
        row["storeGetRequests"] + row["storeHeadRequests"] + 2 * row["storeListRequests"] + row["storeReadBytes"] / MIB
    )
    assert row["estimate"] == pytest.approx({"withoutCache": 40, "withCache": bill, "cache": 0, "saved": 40 - bill})
    # The cache's space is split between the namespace and the others.
    eventually(lambda: all(usage(cluster.cli, path).get("cacheMebibyteSeconds") for path in ["/data", "others"]))
    # The advisor counts consecutive reads of one block as one, so alternate between two.
    bucket.put("other", b"x")
    for name in ["other", "file"] * 5:
        fs.read_file(f"/data/{name}")
    ratios = eventually(lambda: report(cluster.cli)["expectedHitRatioByCapacityPercent"])
    assert 0 < ratios["50"] <= ratios["200"] <= 1

    text = cluster.cli("fsadmin", "report", "savings")
    print(text)
    assert "Estimated costs in CNY" in text and "saved = without cache" in text and "at twice the capacity" in text
    for period, message in [("400d", "366 days"), ("7", "with a unit"), ("0s", "with a unit")]:
        done = cluster.run("fsadmin", "report", "savings", "--period", period)
        assert done.returncode != 0 and message in done.stderr
    assert "only to `report savings`" in cluster.run("fsadmin", "report", "ufs", "--period", "1d").stderr


def test_the_history_survives_a_restart(start_cluster, bucket):
    cluster = start_cluster({SAVE_INTERVAL: "1d"})
    bucket.put("file", b"x" * 1000)
    cluster.client().read_file("/data/file")
    await_usage(cluster.cli, lambda: {"readBytes": 1000})
    cluster.stop()
    cluster.start()
    for period in ["1h", "1d", "30d"]:
        assert usage(cluster.cli, "/data", "--period", period)["readBytes"] == 1000


@pytest.fixture
def start_group(tmp_path):
    def start(settings=()):
        group = Group(tmp_path / "group")
        stack.callback(group.stop)
        defaults = group.settings
        group.settings = lambda home: defaults(home) | dict(settings)
        return group.start()

    with contextlib.ExitStack() as stack:
        yield start


def count_committed_saves(group, master):
    """Counts the saves of the history. The journal's index would also count other entries."""
    applied = group.metric(master, "Master_LastAppliedCommitJournalIndex")
    journal = group.directory / f"master{master}/journal"
    return group.run("readJournal", "--to", str(applied), str(journal)).count('"RecordUsage"')


def test_the_history_survives_a_crash_of_the_leader_and_counts_nothing_twice(start_group):
    # A busy machine must not move the leadership away from the master that has the unsaved counts.
    group = start_group({SAVE_INTERVAL: "1s", "goosefs.master.embedded.journal.election.timeout": "5s"})
    (group.directory / "ufs/file").write_text("x" * 1000)
    for reads in [1, 2]:
        group.run("fs", "cat", "/file")
        await_usage(group.run, lambda reads=reads: {"readBytes": reads * 1000, "storeReadBytes": 1000}, "/")
        leader = group.leader()
        # Cache space accrues, so the leader saves at every interval. The next save may predate these counts.
        target = count_committed_saves(group, leader) + 2
        eventually(lambda leader=leader, target=target: count_committed_saves(group, leader) >= target)
        group.kill(leader)
        group.leader()
        assert usage(group.run, "/")["readBytes"] == reads * 1000
        group.start_master(leader)
        group.caught_up(leader)
