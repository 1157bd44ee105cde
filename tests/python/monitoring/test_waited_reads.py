"""`top` and `report cache` show the share of reads that waited for the store, apart from the hit ratio."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import Group, eventually
from fuse.mount import Mount, why_unavailable
from fuse.test_dense_reads import worker_metric
from jobs.test_warming import MISSES, completed
from monitoring.activity import MIB, await_row, top
from upgrade.servers import supported_level

DATA = b"x" * 1024


def cache_report(cli):
    return json.loads(cli("fsadmin", "report", "cache", "--json"))


def fetched(proxy):
    return sorted(request.key for request in proxy.requests("GetObject"))


def expect(cluster, reads, waited):
    """Waits until both commands show these counts, and returns the total of `top`."""
    eventually(lambda: top(cluster)["total"]["reads"] >= reads)
    eventually(lambda: cache_report(cluster.cli)["readsSinceStart"] >= reads)
    total = top(cluster)["total"]
    report = cache_report(cluster.cli)
    assert (total["reads"], report["readsSinceStart"]) == (reads, reads)
    for counts in [total, report, *report["workers"]]:
        assert (counts["waitedReads"], counts["waitedShare"]) == (waited, pytest.approx(waited / reads))
    assert worker_metric(cluster, "waited_reads") == waited
    return total


def test_only_the_reads_that_sent_a_get_have_waited(cluster, bucket, proxy):
    # Smaller files get no short-circuit read.
    data = bytes(MIB)
    bucket.put_many({"cold/f": data, "loaded/f": data, "leased/f": data})
    for directory in ["loaded", "leased"]:
        cluster.cli("fs", "load", f"/data/{directory}/f")
    proxy.clear()
    official = cluster.client({"goosefs.security.login.username": "ann"})
    for directory in ["cold", "cold", "loaded"]:
        assert official.read_file(f"/data/{directory}/f") == data
    assert cluster.cli("fs", "cat", "/data/leased/f", user="bob", text=False) == data
    assert worker_metric(cluster, "lent_blocks") == 1
    assert fetched(proxy) == ["cold/f"]

    assert expect(cluster, reads=4, waited=1)["cacheBytes"] == len(data), "loaded bytes are no hits"
    for name, waited in {"/data/cold": 1, "/data/loaded": 0, "/data/leased": 0, "ann": 1, "bob": 0}.items():
        assert await_row(cluster, name, len(data))["waitedReads"] == waited
    assert top(cluster, "bob")["total"]["waitedShare"] == 0
    text = cluster.cli("top")
    assert "; 25% waited for the store" in text
    for name, share in {"/data/cold": "50%", "/data/loaded": "0%", "ann": "33%"}.items():
        assert re.search(rf"^{name} .* {share}$", text, re.MULTILINE), text
    assert "Reads That Waited: 25% (1 of 4 " in cluster.cli("fsadmin", "report", "cache")


def test_a_read_that_joins_the_fetch_of_a_load_has_waited(cluster, fs, bucket, proxy):
    bucket.put("f", DATA)
    with ThreadPoolExecutor() as pool, proxy.hold("GetObject") as held:
        load = pool.submit(cluster.cli, "fs", "load", "/data/f")
        held.wait()
        read = pool.submit(fs.read_file, "/data/f")
        eventually(lambda: worker_metric(cluster, "active_reads") == 2)
    load.result()
    assert read.result() == DATA
    assert fetched(proxy) == ["f"]
    expect(cluster, reads=1, waited=1)


@pytest.mark.full
def test_a_read_that_waits_after_a_cached_start_counts_once(cluster, fs, bucket, proxy):
    data = bytes(12 * MIB)
    bucket.put("f", data)
    assert fs.read_range("/data/f", 0, MIB) == data[:MIB]
    eventually(lambda: worker_metric(cluster, "active_fetches") == 0)
    proxy.clear()
    assert fs.read_file("/data/f") == data
    assert 2 * MIB < sum(request.response_bytes for request in proxy.requests("GetObject")) < len(data)
    await_row(cluster, "/data", len(data) + MIB)
    expect(cluster, reads=2, waited=2)


@pytest.mark.full
def test_the_first_read_of_a_warmed_file_has_not_waited_and_is_no_hit(cluster, fs, bucket, proxy):
    keys = [f"t/{number:03}" for number in range(MISSES + 20)]
    bucket.put_many(dict.fromkeys(keys, DATA))
    # A stride keeps the reads from looking like a scan.
    order = keys[::2] + keys[1::2]
    for key in order[:MISSES]:
        assert fs.read_file(f"/data/{key}") == DATA
    completed(cluster)
    assert fetched(proxy) == keys
    for key in order[MISSES:]:
        assert fs.read_file(f"/data/{key}") == DATA
    assert fetched(proxy) == keys
    assert expect(cluster, reads=len(keys), waited=MISSES)["cacheBytes"] == 0


@pytest.mark.full
@pytest.mark.skipif(why_unavailable() is not None, reason="needs FUSE")
def test_small_files_on_a_mount_count_as_one_read_each(cluster, bucket, proxy):
    data = bytes(MIB // 4)
    bucket.put_many({"cold/f": data, "loaded/f": data})
    cluster.cli("fs", "load", "/data/loaded/f")
    proxy.clear()
    with Mount(cluster) as mount:
        mount.sh("cat cold/f loaded/f >/dev/null")
        assert fetched(proxy) == ["cold/f"]
        expect(cluster, reads=2, waited=1)


@pytest.mark.parametrize("older", ["masters", "worker"])
def test_no_share_is_shown_for_the_reads_that_an_older_server_has_counted(tmp_path, sixth_binary, older):
    class HeldGroup(Group):
        def settings(self, home):
            return super().settings(home) | {"goosefs.feature.level.hold": level}

    level = supported_level(sixth_binary)
    group = HeldGroup(tmp_path)
    new_binary = group.binary
    (group.directory / "ufs/f").write_bytes(DATA)
    try:
        group.binary = sixth_binary if older == "masters" else new_binary
        group.form()
        group.binary = sixth_binary if older == "worker" else new_binary
        group.start_worker("worker", *group.worker_ports)
        group.binary = new_binary
        assert group.run("fs", "cat", "/f") == DATA.decode()
        eventually(lambda: json.loads(group.run("top", "--json"))["total"]["reads"])
        report = json.loads(group.run("top", "--json"))
        for row in [report["total"], *report["directories"], *report["users"]]:
            assert (row["waitedReads"], row["waitedShare"]) == (None, None)
        text = group.run("top")
        assert "waited for" not in text and re.search(r"^\(total\) .* -$", text, re.MULTILINE), text
        # This report comes from the workers alone.
        assert cache_report(group.run)["waitedShare"] == (None if older == "worker" else 1)
        assert ("Reads That Waited: -" in group.run("fsadmin", "report", "cache")) == (older == "worker")
    finally:
        group.stop()
